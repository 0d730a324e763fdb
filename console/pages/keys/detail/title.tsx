/** The name of the selected key or folder, with a link to its parent folder. */
import type { ComponentChildren, JSX } from 'preact';
import { displayName, folderOf } from '../../../core/names.ts';
import { hrefOf, route } from '../../../core/route.ts';
import { select } from '../state/view.ts';

export function Title(props: { path: string; children?: ComponentChildren }): JSX.Element {
  const { path, children } = props;
  const folder = folderOf(path);
  return (
    <header class="title">
      <button type="button" class="up" onClick={() => select('')}>
        ‹ Keys
      </button>
      <h1 class={path ? 'mono' : ''}>
        {folder && (
          <a href={hrefOf({ ...route.value, path: folder })}>
            <bdi>{displayName(folder)}</bdi>
          </a>
        )}
        {path ? <bdi>{displayName(path.slice(folder.length))}</bdi> : 'All keys'}
      </h1>
      <div class="actions">{children}</div>
    </header>
  );
}
