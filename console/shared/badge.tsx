import type { JSX } from 'preact';
import { type State, toneClass } from './states.ts';

export function Badge({ state }: { readonly state: State }): JSX.Element {
  return <span class={`badge ${toneClass(state)}`}>{state}</span>;
}
