/** The dialog behind Ctrl-K, which finds a page or a tenant by name. */
import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { defaultTenant, navigate, type Route } from './core/route.ts';
import { hostTenant } from './core/service.ts';
import { fetchScope, fetchTenants, namePattern } from './pages/tenants/registry.ts';
import './palette.css';
import { Dialog } from './shared/dialog.tsx';
import { focusOnMount } from './shared/focus.ts';
import { useQuery } from './shared/query.tsx';

interface Destination {
  readonly label: string;
  readonly ids?: readonly string[];
  readonly to: Route;
}

interface PaletteProps {
  readonly pages: readonly Destination[];
  readonly listsTenants: boolean;
  readonly onClose: () => void;
}

const shownMax = 12;

async function fetchTenantLinks(signal: AbortSignal): Promise<Destination[]> {
  const [{ all }, scope] = await Promise.all([fetchTenants(signal), fetchScope(signal)]);
  return [{ name: defaultTenant, id: defaultTenant, origin: undefined }, ...all].map(
    ({ name, id, origin }) => ({
      ids: [id, origin?.id ?? id],
      label: `Tenant: ${name}`,
      // An operator token cannot open a tenant's own pages.
      to:
        scope === 'operator'
          ? { tenant: name, page: 'overview', path: '', options: {} }
          : { tenant: null, page: 'tenants', path: name, options: {} },
    }),
  );
}

/** The name is not looked up, because a request can create the tenant. */
function typedTenant(name: string): Destination[] {
  if (hostTenant !== null || !name.match(namePattern)) return [];
  const to = { tenant: name, page: 'overview', path: '', options: {} };
  return [{ label: `Open the tenant ${name}`, to }];
}

export function Palette({ pages, listsTenants, onClose }: PaletteProps): JSX.Element {
  const tenants = useQuery(async (signal) => (listsTenants ? fetchTenantLinks(signal) : []), []);
  const [search, setSearch] = useState('');
  const [index, setIndex] = useState(0);
  const words = search.toLowerCase().split(/\s+/);
  const found = [...pages, ...(tenants.data ?? [])]
    .filter(({ label, ids }) =>
      words.every((word) => label.toLowerCase().includes(word) || ids?.includes(word)),
    )
    .concat(listsTenants ? [] : typedTenant(search.trim().toLowerCase()))
    .slice(0, shownMax);
  const choose = ({ to }: Destination) => {
    onClose();
    navigate(to);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const chosen = found[index];
    if (chosen && step) setIndex((index + step + found.length) % found.length);
    else if (chosen && event.key === 'Enter') choose(chosen);
    else return;
    event.preventDefault();
  };
  return (
    <Dialog title="Go to" onClose={onClose}>
      <div class="palette">
        <input
          aria-label="Page or tenant"
          placeholder={hostTenant === null ? 'Page or tenant' : 'Page'}
          autocomplete="off"
          spellcheck={false}
          ref={focusOnMount}
          onKeyDown={onKeyDown}
          onInput={(event) => {
            setSearch(event.currentTarget.value);
            setIndex(0);
          }}
        />
        {found.map((destination, at) => (
          <button
            key={destination.label}
            type="button"
            aria-current={at === index}
            onClick={() => choose(destination)}
          >
            {destination.label}
          </button>
        ))}
        {found.length === 0 && tenants.data && <p class="hint">Nothing matches.</p>}
        {tenants.fault && <p class="fault">Could not list the tenants: {tenants.fault.message}</p>}
      </div>
    </Dialog>
  );
}
