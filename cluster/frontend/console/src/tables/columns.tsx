import { bytes, count, time } from "../data/format";
import type { Json } from "../data/json";
import { fieldsOf, type SegmentColumn } from "../data/node";

/** Each column over all segments. */
export function Columns({ schema, columns, rows }: { schema: { [key: string]: Json }; columns: SegmentColumn[]; rows: number }) {
  const fields = fieldsOf(schema);
  const stored = Map.groupBy(columns, (column) => column.column);
  const sizes = fields.map((field) => (stored.get(field.name) ?? []).reduce((sum, column) => sum + column.bytes, 0));
  const most = Math.max(1, ...sizes);
  return (
    <div class="card scroll-x" tabIndex={0} role="region" aria-label="Columns">
      <table class="listing">
        <thead>
          <tr><th>Name</th><th>Type</th><th>Stored as</th><th class="number">Distinct</th><th class="number">Nulls</th><th>Least, greatest</th><th class="number">Size</th></tr>
        </thead>
        <tbody>
          {fields.map((field, i) => {
            const parts = stored.get(field.name) ?? [];
            const nulls = parts.reduce((sum, part) => sum + part.nulls, 0);
            const [low, high] = bounds(parts);
            return (
              <tr key={field.name}>
                <td class="nowrap"><strong>{field.name}</strong>{field.role !== "dimension" && <> <span class="tag">{field.role}</span></>}</td>
                <td class="muted nowrap">{field.type.toLowerCase()}{field.many ? "[]" : ""}</td>
                <td class="labels">{labels(parts).map((label) => <span key={label} class={/index|sorted|filter/.test(label) ? "tag strong" : "tag"}>{label}</span>)}</td>
                <td class="number">{distinct(parts)}</td>
                <td class="number">{nulls === 0 ? <span class="muted">–</span> : rows > 0 && share(nulls / rows)}</td>
                <td><Bounds low={low} high={high} type={field.type} /></td>
                <td class="number column-bytes">{bytes(sizes[i]!)}<i style={{ width: `${(100 * sizes[i]!) / most}%` }} /></td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

/** The least value above the greatest. */
export function Bounds({ low, high, type }: { low: string | undefined; high: string | undefined; type: string }) {
  return (
    <>
      <span class="bound" title={low}>{shown(low, type)}</span>
      {high !== low && <span class="bound" title={high}>{shown(high, type)}</span>}
    </>
  );
}

function share(part: number): string {
  return part < 0.001 ? "< 0.1 %" : `${(100 * part).toFixed(1)} %`;
}

/** What is known of the number of values: the most of a segment is a lower bound for the table. */
function distinct(parts: SegmentColumn[]): string {
  const most = parts.reduce<number | undefined>((max, part) => (part.distinct === undefined ? max : Math.max(max ?? 0, part.distinct)), undefined);
  if (most === undefined) return "–";
  return parts.length > 1 || parts[0]!.nulls > 0 ? `≥ ${count(most)}` : count(most);
}

export function labels(parts: SegmentColumn[]): string[] {
  const all = new Set(parts.flatMap((part) => part.encodings));
  if (parts.length > 0 && parts.every((part) => part.sorted)) all.add("sorted");
  parts.forEach((part) => part.indexes.filter((index) => index !== "sorted").forEach((index) => all.add(index === "bloom" ? "bloom filter" : `${index} index`)));
  return [...all];
}

/** The least and the greatest value as texts; numbers are compared as such. */
export function bounds(parts: SegmentColumn[]): [string | undefined, string | undefined] {
  const pick = (values: (string | undefined)[], sign: number) =>
    values.filter((value) => value !== undefined).reduce<string | undefined>((best, value) => (best === undefined || compare(value, best) * sign < 0 ? value : best), undefined);
  return [pick(parts.map((part) => part.min), 1), pick(parts.map((part) => part.max), -1)];
}

function compare(a: string, b: string): number {
  const difference = Number(a) - Number(b);
  if (!Number.isNaN(difference) && difference !== 0) return difference;
  return a < b ? -1 : a > b ? 1 : 0;
}

export function shown(value: string | undefined, type: string): string {
  if (value === undefined) return "–";
  if (value === "") return '""';
  return type === "TIMESTAMP" && /^-?\d+$/.test(value) ? time(Number(value)) : value;
}
