import { useEffect, useState } from 'preact/hooks';

/** Re-renders the component every `ms`, for texts such as "3 s". */
export function useClock(ms: number): void {
  const [, turn] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => turn((n) => n + 1), ms);
    return () => clearInterval(timer);
  }, [ms]);
}
