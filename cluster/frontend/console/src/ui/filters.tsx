import type { JSX } from "preact";
import { count } from "../data/format";

interface Props { label: string; value: string; onChange: (value: string) => void }

export function Search({ label, value, onChange }: Props): JSX.Element {
  return <input class="field search" type="search" aria-label={label} placeholder={label} value={value} onInput={(event) => onChange(event.currentTarget.value)} />;
}

export function matches(search: string, ...texts: (string | undefined)[]): boolean {
  const wanted = search.trim().toLowerCase();
  return wanted === "" || texts.some((text) => text?.toLowerCase().includes(wanted));
}

/** Offers each of `values` once, with how often it occurs. The empty value means all. */
export function Filter({ label, value, values, onChange }: Props & { values: string[] }): JSX.Element {
  // The chosen value stays on offer when its last row has gone.
  const counts = new Map<string, number>(value ? [[value, 0]] : []);
  for (const one of values) counts.set(one, (counts.get(one) ?? 0) + 1);
  return (
    <select class="field filter" aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
      <option value="">Any {label.toLowerCase()}</option>
      {[...counts.keys()].sort().map((one) => <option key={one} value={one}>{one} ({count(counts.get(one) ?? 0)})</option>)}
    </select>
  );
}
