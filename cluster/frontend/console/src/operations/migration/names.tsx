import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count } from "../../data/format";

const SHOWN = 3;

/** The first few names, and the others on request. */
export function Names({ names }: { names: string[] }): JSX.Element {
  const [all, setAll] = useState(false);
  return (
    <>
      <span class="mono">{(all ? names : names.slice(0, SHOWN)).join(", ")}</span>{" "}
      {names.length > SHOWN && <button type="button" class="as-link" onClick={() => setAll(!all)}>{all ? "show fewer" : `and ${count(names.length - SHOWN)} more`}</button>}
    </>
  );
}
