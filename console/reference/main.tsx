/**
 * The entry point of the reference. It is a separate app, so that it works when the console is
 * disabled.
 */
import { render } from 'preact';
import '../style/base.css';
import '../style/frame.css';
import '../style/parts.css';
import './reference.css';
import { keepFocus } from '../core/focus-keeper.ts';
import { Reference } from './frame.tsx';

const container = document.querySelector('#reference');
container?.replaceChildren();
keepFocus();
if (container) render(<Reference />, container);
