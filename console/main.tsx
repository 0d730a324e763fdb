/** The console's entry point. */
import { render } from 'preact';
import './style/base.css';
import './style/frame.css';
import './style/parts.css';
import { keepFocus } from './core/focus-keeper.ts';
import { Frame } from './frame.tsx';
import { followLink } from './sign-in.tsx';

const container = document.querySelector('#console');
await followLink();
// A link that is pasted into an open tab does not load the page again.
addEventListener('hashchange', () => void followLink());
keepFocus();
if (container) render(<Frame />, container);
