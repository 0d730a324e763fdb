/**
 * The frame of the API reference and the guide: a searchable list of pages next to the current
 * page.
 */
import type { JSX } from 'preact';
import { useEffect } from 'preact/hooks';
import { useShortcuts } from '../core/keyboard.ts';
import { defaultTenant, hrefOf, navigate, route } from '../core/route.ts';
import {
  call as fetchJson,
  forgetToken,
  hostTenant,
  needsSignIn,
  root,
  token,
} from '../core/service.ts';
import { Help, HelpButton, isHelpOpen, ThemeButton } from '../help.tsx';
import { Confirm } from '../shared/confirm.tsx';
import { Logo } from '../shared/logo.tsx';
import { onDemand } from '../shared/on-demand.tsx';
import { useQuery, Waiting } from '../shared/query.tsx';
import { SignIn } from '../sign-in.tsx';
import { type BookPage, type Chapter, chaptersOf } from './book.ts';
import { ChapterPage } from './chapter.tsx';
import { readDescription } from './document.ts';
import { useScrollPosition } from './scroll.ts';
import { routeTo, Sidebar } from './sidebar.tsx';
import { Start } from './start.tsx';

const CallPage = onDemand(async () => (await import('./call.tsx')).CallPage);

const loadManual = async (signal: AbortSignal) =>
  chaptersOf(await fetchJson<BookPage[]>(`${root}/docs/book.json`, { signal }));

/** A URL without a page has the console's default page, `keys`. */
const chapterAt = (page: string, chapters: readonly Chapter[]) =>
  page === 'guide' || page === 'keys' ? chapters[0] : chapters.find(({ name }) => name === page);

export function Reference(): JSX.Element {
  const { data, fault } = useQuery(readDescription, []);
  const manual = useQuery(loadManual, []);
  const chapters = manual.data ?? [];
  const { tenant, page } = route.value;
  const call = data?.groups
    .flatMap(({ calls }) => calls)
    .find((operation) => operation.operationId === page);
  // If the guide cannot be loaded, only the API is left.
  const isApi = call !== undefined || page === 'start' || Boolean(manual.fault && !manual.data);
  const chapter = chapterAt(page, chapters);
  const title = call?.summary ?? chapter?.title;
  // Until the guide has loaded, it is unknown whether the URL names one of its pages.
  const isKnown = isApi || manual.data !== null;
  // A phone has room for either the table of contents or the chosen page.
  const isChosen = !['start', 'guide', 'keys'].includes(page);
  useScrollPosition(Boolean(data && isKnown) && !needsSignIn.value);
  useShortcuts([
    { key: '?', description: 'Show keyboard shortcuts', run: () => (isHelpOpen.value = true) },
  ]);
  useEffect(() => {
    document.title = [title, 'Quorate'].filter(Boolean).join(' · ');
  }, [title]);
  return (
    <div class="frame">
      <Header
        isApi={isApi}
        hasTenantField={hostTenant === null && isApi && !call?.tags.includes('admin')}
      />
      {needsSignIn.value ? (
        <SignIn tenant={tenant} />
      ) : data && isKnown ? (
        <div class={isChosen ? 'ref-split has-page' : 'ref-split'}>
          <Sidebar
            groups={data.groups}
            chapters={chapters}
            call={call}
            chapter={chapter}
            isApi={isApi}
          />
          {call ? (
            <CallPage
              key={call.operationId}
              call={call}
              tenant={tenant ?? defaultTenant}
              problems={data.problems}
            />
          ) : isApi ? (
            <Start description={data} />
          ) : (
            <GuidePage chapters={chapters} chapter={chapter} />
          )}
        </div>
      ) : (
        <Waiting fault={fault} />
      )}
      <Confirm />
      {isHelpOpen.value && <Help />}
    </div>
  );
}

interface GuidePageProps {
  readonly chapters: readonly Chapter[];
  readonly chapter: Chapter | undefined;
}

function GuidePage({ chapters, chapter }: GuidePageProps): JSX.Element {
  if (chapter)
    return (
      <ChapterPage
        key={chapter.name}
        chapter={chapter}
        next={chapters[chapters.indexOf(chapter) + 1]}
      />
    );
  return (
    <main class="page">
      <h1>Page not found</h1>
      <p class="lead">
        The manual has no page at this address. Search for its topic, or open the{' '}
        <a href={hrefOf(routeTo('guide'))}>guide</a>.
      </p>
    </main>
  );
}

interface HeaderProps {
  readonly isApi: boolean;
  /** Whether the user can choose the tenant that requests are sent to. */
  readonly hasTenantField: boolean;
}

function Header({ isApi, hasTenantField }: HeaderProps): JSX.Element {
  const { tenant } = route.value;
  return (
    <header class="top">
      <a class="brand" href={hrefOf(routeTo('guide'))} aria-label="Quorate">
        <Logo />
        <span>Quorate</span>
      </a>
      <nav aria-label="Sections">
        <a class="tab" href={hrefOf(routeTo('guide'))} aria-current={!isApi && 'page'}>
          Guide
        </a>
        <a class="tab" href={hrefOf(routeTo('start'))} aria-current={isApi && 'page'}>
          API
        </a>
      </nav>
      <span class="gap" />
      {'console' in document.documentElement.dataset && (
        <a class="beside" href={`../console/${tenant ? `#/t/${tenant}/keys/` : ''}`}>
          Console
        </a>
      )}
      {hasTenantField && (
        <label class="ref-tenant">
          <span>Tenant</span>
          <input
            class="mono"
            aria-label="Tenant"
            autocomplete="off"
            spellcheck={false}
            value={tenant ?? defaultTenant}
            onChange={(event) =>
              navigate({ tenant: event.currentTarget.value.trim() || defaultTenant }, 'replace')
            }
          />
        </label>
      )}
      <button type="button" class="plain" onClick={signInOrOut}>
        {needsSignIn.value ? 'Cancel' : token.value ? 'Sign out' : 'Sign in'}
      </button>
      <ThemeButton />
      <HelpButton />
    </header>
  );
}

function signInOrOut(): void {
  if (token.value && !needsSignIn.value) {
    forgetToken();
    // Reloading removes all responses from the page.
    location.reload();
  } else needsSignIn.value = !needsSignIn.value;
}
