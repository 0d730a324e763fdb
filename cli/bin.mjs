#!/usr/bin/env node
/** The entry point of the `quorate` command. */
import { requireNode } from './require-node.mjs';

requireNode();
// A static import would load before the check, and could fail on an older Node with an obscure error.
await import('./main.ts');
