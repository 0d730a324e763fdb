/** Components that are downloaded when they are first shown, which keeps the first page small. */
import type { ComponentType, JSX } from 'preact';
import { useEffect, useState } from 'preact/hooks';

/** `onDemand(async () => (await import('./chart.tsx')).Chart)` */
export function onDemand<P extends object>(
  load: () => Promise<ComponentType<P>>,
): ComponentType<P> {
  let Loaded: ComponentType<P> | undefined;
  return function OnDemand(props: P): JSX.Element {
    const [state, setState] = useState<'loading' | 'loaded' | 'failed'>('loading');
    useEffect(() => {
      if (Loaded) return void setState('loaded');
      load().then(
        (component) => {
          Loaded = component;
          setState('loaded');
        },
        () => setState('failed'),
      );
    }, []);
    if (Loaded) return <Loaded {...props} />;
    if (state !== 'failed') return <p class="hint is-loading">Loading…</p>;
    // Browsers cache a failed import, and an upgrade renames the files, so only a reload helps.
    return (
      <p class="hint is-loading" role="alert">
        Could not load this part of the console. The service is unreachable or has been upgraded.{' '}
        <button type="button" class="framed" onClick={() => location.reload()}>
          Reload
        </button>
      </p>
    );
  };
}
