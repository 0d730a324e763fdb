import type { LiveData } from 'quorate/client';
import { useMemo, useSyncExternalStore } from 'react';
import { db } from './page-db.ts';

export function Visits({ initial }: { initial: LiveData }) {
  const { subscribe, getSnapshot, getServerSnapshot } = useMemo(
    () => db.live({ key: 'public/visits' }, { initial }),
    [initial],
  );
  const { value, error } = useSyncExternalStore(subscribe, getSnapshot, getServerSnapshot);
  return (
    <p>
      Visits: <output>{value ?? 0}</output>{' '}
      <button type="button" onClick={() => fetch('/api/visit', { method: 'POST' })}>
        Add one
      </button>{' '}
      <button type="button" onClick={() => fetch('/api/visit', { method: 'DELETE' })}>
        Reset
      </button>{' '}
      <small>{error?.message}</small>
    </p>
  );
}
