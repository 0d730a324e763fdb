import { connect } from 'quorate/client';
import { useEffect, useState } from 'react';

export function Visits({ visits, revision }: { visits: string; revision: number }) {
  const [latest, setLatest] = useState(visits);
  useEffect(() => {
    const controller = new AbortController();
    const options = { key: 'public/visits', from: revision + 1, signal: controller.signal };
    (async () => {
      for await (const { events } of connect('/kv', { strict: true }).watch(options))
        for (const event of events) if (event.type === 'put') setLatest(event.item.text());
    })();
    return () => controller.abort();
  }, [revision]);
  return (
    <p>
      Visits: <output>{latest}</output>{' '}
      <button type="button" onClick={() => fetch('/api/visit', { method: 'POST' })}>
        Add one
      </button>
    </p>
  );
}
