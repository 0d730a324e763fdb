/** The frame around every page: the current tenant, the navigation and the connection status. */
import type { JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { caller, fetchCaller, replacements } from './core/caller.ts';
import { modifierName, useShortcuts } from './core/keyboard.ts';
import { defaultTenant, hrefOf, navigate, route } from './core/route.ts';
import { hostTenant, isRetryable, lostSinceMs, needsSignIn, token } from './core/service.ts';
import { Help, HelpButton, isHelpOpen, ThemeButton } from './help.tsx';
import { Banner } from './live/banner.tsx';
import { tenantState } from './live/tenant-state.ts';
import { StartedEmpty } from './pages/backups/started-empty.tsx';
import { type Page, pages } from './pages.ts';
import { useClock } from './shared/clock.ts';
import { Confirm } from './shared/confirm.tsx';
import { Logo } from './shared/logo.tsx';
import { onDemand } from './shared/on-demand.tsx';
import { useQuery, Waiting } from './shared/query.tsx';
import { ago } from './shared/text.ts';
import { Toasts } from './shared/toasts.tsx';
import { SignIn, signOut } from './sign-in.tsx';

const routeTo = ({ name, level }: Page) => {
  const tenant = level === 'tenant' ? (route.peek().tenant ?? defaultTenant) : null;
  return { tenant, page: name, path: '', options: {} };
};

/** A tenant and the deployment both have pages called Overview and Access. */
const labelOf = ({ title, level }: Page) => (level === 'tenant' ? title : `Deployment: ${title}`);

const Palette = onDemand(async () => (await import('./pages/later.ts')).Palette);

const tenantList = { tenant: null, page: 'tenants', path: '', options: {} };

export function Frame(): JSX.Element {
  const { tenant, page, path } = route.value;
  const level = tenant === null ? 'deployment' : 'tenant';
  const tabs = pages.filter((entry) => entry.level === level);
  const current = tabs.find((entry) => entry.name === page) ?? tabs[0];
  // In an open deployment, anonymous callers have full access to a tenant but are not operators.
  const isOperator = hostTenant === null && caller.value?.who === 'operator';
  const offered = pages.filter(
    (entry) => entry.level === 'tenant' || tenant === null || isOperator,
  );
  const [isPaletteOpen, setPaletteOpen] = useState(false);
  useShortcuts([
    {
      key: 'mod+k',
      description: 'Go to a page or tenant',
      run: () => setPaletteOpen(!needsSignIn.peek()),
    },
    ...offered.map((entry) => ({
      key: entry.shortcut,
      description: labelOf(entry),
      run: () => navigate(routeTo(entry)),
    })),
    { key: '?', description: 'Show keyboard shortcuts', run: () => (isHelpOpen.value = true) },
  ]);
  useEffect(() => {
    const title = path.replace(/[\ud800-\udfff]/g, '') || current?.title;
    document.title = [title, tenant, 'Quorate'].filter(Boolean).join(' · ');
  }, [tenant, path, current]);
  // Another tenant may need no token, or may accept the current one.
  useEffect(() => {
    return () => {
      needsSignIn.value = false;
    };
  }, [tenant]);
  if (!current) return <p>There are no pages.</p>;
  return (
    <div class="frame">
      <header>
        <div class="top has-tabs">
          <a class="brand" href={hrefOf(routeTo(tabs[0] ?? current))} aria-label="Quorate">
            <Logo />
            <span>Quorate</span>
          </a>
          {tenant !== null && (
            <div class="crumbs">
              {isOperator && (
                <a class="crumb" href={hrefOf(tenantList)}>
                  Tenants
                </a>
              )}
              <b class="tenant">{tenant}</b>
              <Production />
            </div>
          )}
          {!needsSignIn.value && (
            <nav class="tabs" aria-label="Pages">
              {tabs.map((entry) => (
                <a
                  key={entry.name}
                  class="tab"
                  href={hrefOf(routeTo(entry))}
                  aria-current={entry === current && 'page'}
                >
                  {entry.title}
                </a>
              ))}
            </nav>
          )}
          <span class="gap" />
          {/* A watch that a revoked token has ended looks like a lost connection. */}
          {!needsSignIn.value && <Connection />}
          {!needsSignIn.value && (
            <button
              type="button"
              class="plain go-to"
              title="Go to a page or tenant"
              onClick={() => setPaletteOpen(true)}
            >
              <svg class="icon" width="16" height="16" aria-hidden="true">
                <circle cx="7" cy="7" r="4.5" />
                <path d="m10.5 10.5 4 4" />
              </svg>
              <span>Go to</span> <kbd>{modifierName} K</kbd>
            </button>
          )}
          <a class="beside" href={`../docs/${tenant ? `#/t/${tenant}/` : ''}`}>
            Docs
          </a>
          {token.value && !needsSignIn.value && (
            <button type="button" class="plain" title={caller.value?.who} onClick={signOut}>
              Sign out
            </button>
          )}
          <ThemeButton />
          <HelpButton />
        </div>
        {tenant !== null && !needsSignIn.value && (
          <Banner key={`${tenant} ${token.value}`} tenant={tenant} page={current.name} />
        )}
        {(tenant === null || isOperator) && !needsSignIn.value && (
          <StartedEmpty key={token.value} />
        )}
      </header>
      {needsSignIn.value ? (
        <SignIn tenant={tenant} isConsole />
      ) : tenant === null ? (
        <current.View key={`${current.name} ${token.value}`} tenant="" caller={null} />
      ) : (
        <TenantPage key={`${tenant} ${token.value}`} tenant={tenant} page={current} />
      )}
      <Toasts />
      <Confirm />
      {isPaletteOpen && (
        <Palette
          pages={offered.map((entry) => ({ label: labelOf(entry), to: routeTo(entry) }))}
          listsTenants={tenant === null || isOperator}
          onClose={() => setPaletteOpen(false)}
        />
      )}
      {isHelpOpen.value && <Help />}
    </div>
  );
}

/**
 * Renders a tenant's page once the caller's identity is known, or once that request has failed
 * temporarily.
 */
function TenantPage(props: { readonly tenant: string; readonly page: Page }): JSX.Element {
  const { tenant, page } = props;
  const { data, fault } = useQuery((signal) => fetchCaller(tenant, signal), [tenant]);
  if (!data && !(fault && isRetryable(fault))) return <Waiting fault={fault} />;
  return <page.View key={`${page.name} ${replacements.value}`} tenant={tenant} caller={data} />;
}

function Production(): JSX.Element | null {
  return tenantState.value?.data?.production ? <span class="badge">production</span> : null;
}

/** Shows nothing while the service is reachable. A page with live updates has its own indicator. */
function Connection(): JSX.Element {
  useClock(1000);
  const since = lostSinceMs.value;
  return (
    <span class="connection" role="status">
      {since !== null && `No connection for ${ago(since)}. This page may be out of date.`}
    </span>
  );
}
