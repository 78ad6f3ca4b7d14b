import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "../data/http";

export interface Loaded<T> {
  value: T | undefined;
  error: string | undefined;
  again: () => void;
}

/** Loads when `key` changes and, where `everyMs` is given, again and again while the page is seen. */
export function useLoaded<T>(load: () => Promise<T>, key: unknown, everyMs?: number): Loaded<T> {
  const [state, setState] = useState<{ value?: T; error?: string; key?: unknown }>({});
  const [turn, setTurn] = useState(0);
  const latest = useRef(load);
  latest.current = load;
  useEffect(() => {
    let over = false;
    let timer = 0;
    let first = true;
    const next = () => {
      if (!over && everyMs) timer = window.setTimeout(step, everyMs);
    };
    const step = async () => {
      if (document.hidden && !first) return next();
      first = false;
      try {
        const value = await latest.current();
        if (!over) setState({ value, key });
      } catch (error) {
        // What was there stays: a node that restarts is back in a second.
        if (!over) setState((before) => ({ ...(before.key === key ? before : {}), error: messageOf(error), key }));
      }
      next();
    };
    void step();
    return () => {
      over = true;
      clearTimeout(timer);
    };
  }, [key, turn, everyMs]);
  const again = useCallback(() => setTurn((n) => n + 1), []);
  const current = state.key === key;
  return { value: current ? state.value : undefined, error: current ? state.error : undefined, again };
}
