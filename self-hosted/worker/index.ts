/** Adds self-hosting to a Worker that exports these entry points, which `quorate serve` requires. */

import { isSelfHosted } from '../../src/common/settings/config.ts';
import { useNodes } from '../../src/entrypoints/config.ts';
import { ownNodeName } from '../common/node-list.ts';
import { DiskDoor as Disk } from './entrypoints/disk.ts';
import { PeerDoor as Peer } from './entrypoints/peer.ts';
import { nodeHosting } from './member/hosting.ts';
import { nodeRouting } from './parts/node-routing.ts';

const node = { routing: nodeRouting, hosting: nodeHosting, nodeName: ownNodeName };

// `quorate/testing` runs the same bundle without a server's variables, so each env decides.
useNodes((env) => (isSelfHosted(env) ? node : undefined));

export const DiskDoor = Disk;
export const PeerDoor = Peer;
