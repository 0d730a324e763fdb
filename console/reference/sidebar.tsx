/** The sidebar, which lists the operations or chapters and searches both. */
import type { ComponentChildren, JSX } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { searchShortcut, useShortcuts } from '../core/keyboard.ts';
import { hrefOf, type Route, route } from '../core/route.ts';
import type { Chapter, Section } from './book.ts';
import { type Call, type Description, searchCalls } from './document.ts';
import { searchOf } from './search.ts';
import { Method } from './text.tsx';

interface SidebarProps {
  readonly groups: Description['groups'];
  readonly chapters: readonly Chapter[];
  /** The current operation or chapter. */
  readonly call: Call | undefined;
  readonly chapter: Chapter | undefined;
  /** Whether the API's tab is open. The open tab's search results come first. */
  readonly isApi: boolean;
}

export const routeTo = (page: string, path = ''): Route => ({
  ...route.value,
  page,
  path,
  options: {},
});

export function Sidebar({ groups, chapters, call, chapter, isApi }: SidebarProps): JSX.Element {
  const [text, setText] = useState('');
  // A phone shows the results only at the address where the reader searched, also after Back.
  const here = hrefOf(route.value);
  const [searchedAt, setSearchedAt] = useState('');
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  const isSearching = words.length > 0;
  const calls = isSearching ? searchCalls(groups, words) : isApi ? groups : [];
  // Indexing takes a moment, so it waits for a search.
  const search = useMemo(() => isSearching && searchOf(chapters), [chapters, isSearching]);
  const hits = search ? search(text) : [];
  const operations = calls.map(({ name, calls }) => (
    <Group key={name} name={name}>
      {calls.map((entry) => (
        <Item key={entry.operationId} to={routeTo(entry.operationId)} isHere={entry === call}>
          <Method>{entry.method}</Method> <span>{entry.summary.replaceAll('`', '')}</span>
        </Item>
      ))}
    </Group>
  ));
  useShortcuts([searchShortcut]);
  return (
    <nav
      class={isSearching && searchedAt === here ? 'ref-side is-searching' : 'ref-side'}
      aria-label="Contents"
      onClickCapture={({ target }) => {
        const href = (target as Element).closest('a')?.getAttribute('href');
        if (!href) setSearchedAt(here);
        else if (href === here) setSearchedAt('');
      }}
    >
      <search>
        <form
          onSubmit={(event) => {
            event.preventDefault();
            event.currentTarget.closest('nav')?.querySelector('a')?.click();
          }}
        >
          <input
            id="search"
            type="search"
            aria-label="Search"
            placeholder="Search the guide and the API"
            autocomplete="off"
            spellcheck={false}
            value={text}
            onInput={(event) => {
              setText(event.currentTarget.value);
              setSearchedAt(here);
            }}
          />
        </form>
      </search>
      {isSearching && calls.length + hits.length === 0 && <p class="hint">No results.</p>}
      {isApi && operations}
      {hits.length > 0 && (
        <Group name="Guide">
          {hits.map(({ chapter, section }) => (
            <Item key={`${chapter.name} ${section.id}`} to={routeTo(chapter.name, section.id)}>
              <span>
                {section.title} {section.id && <small class="soft">{chapter.title}</small>}
              </span>
            </Item>
          ))}
        </Group>
      )}
      {!isApi && operations}
      {!isSearching &&
        !isApi &&
        [...Map.groupBy(chapters, ({ group }) => group)].map(([name, pages]) => (
          <Group key={name} name={name}>
            {pages.flatMap((entry) => [
              <Item key={entry.name} to={routeTo(entry.name)} isHere={entry === chapter}>
                <span>{entry.title}</span>
              </Item>,
              ...(entry === chapter
                ? entry.sections.filter(({ depth }) => depth === 2).map(sectionIn(entry))
                : []),
            ])}
          </Group>
        ))}
    </nav>
  );
}

const sectionIn =
  ({ name }: Chapter) =>
  ({ id, title }: Section): JSX.Element => (
    <Item key={`${name} ${id}`} to={routeTo(name, id)} kind="ref-section">
      <span>{title}</span>
    </Item>
  );

const Group = (props: {
  readonly name: string;
  readonly children: ComponentChildren;
}): JSX.Element => (
  <section>
    <h2>{props.name}</h2>
    <ul>{props.children}</ul>
  </section>
);

interface ItemProps {
  readonly to: Route;
  readonly isHere?: boolean;
  readonly kind?: string;
  readonly children: ComponentChildren;
}

const Item = ({ to, isHere = false, kind = '', children }: ItemProps): JSX.Element => (
  <li>
    <a
      class={kind}
      href={hrefOf(to)}
      aria-current={isHere && 'page'}
      ref={isHere ? intoView : null}
    >
      {children}
    </a>
  </li>
);

function intoView(link: HTMLElement | null): void {
  link?.scrollIntoView({ block: 'nearest' });
}
