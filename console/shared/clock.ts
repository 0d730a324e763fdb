import { useEffect, useState } from 'preact/hooks';

/** Re-renders the component every `ms`, for texts such as "3 s". */
export function useClock(ms: number): void {
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTick((n) => n + 1), ms);
    return () => clearInterval(timer);
  }, [ms]);
}
