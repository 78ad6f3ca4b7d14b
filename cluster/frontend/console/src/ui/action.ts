import { useState } from "preact/hooks";
import { messageOf } from "../data/http";

/** Tracks a request that a button starts. */
export function useAction(): { busy: boolean; error?: string; run: (action: () => Promise<unknown>) => void } {
  const [state, setState] = useState<{ busy: boolean; error?: string }>({ busy: false });
  const run = (action: () => Promise<unknown>): void => {
    setState({ busy: true });
    action().then(() => setState({ busy: false }), (error: unknown) => setState({ busy: false, error: messageOf(error) }));
  };
  return { ...state, run };
}
