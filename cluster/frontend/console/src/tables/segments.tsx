import { useMemo, useState } from "preact/hooks";
import { bytes, count, counted, instant, instantText } from "../data/format";
import { isObject } from "../data/http";
import { fieldsOf, type Documents, type Segment, type SegmentColumn } from "../data/node";
import { Dialog } from "../ui/dialog";
import { Bounds, labels, shown } from "./columns";
import { ZoneMap, type Zone } from "./zone_map";

/** Where each segment begins and ends, and what it is made of. */
export function Segments({ documents, segments, columns }: { documents: Documents; segments: Segment[]; columns: SegmentColumn[] }) {
  const fields = fieldsOf(documents.schema);
  const [column, setColumn] = useState(() => mainColumn(documents) ?? fields[0]?.name ?? "");
  const [open, setOpen] = useState<Segment>();
  const type = fields.find((field) => field.name === column)?.type ?? "";
  const zones = useMemo(() => zonesOf(segments, columns, column, type), [segments, columns, column, type]);
  return (
    <>
      <section class="card zones">
        <header>
          <h2>What a filter can skip</h2>
          <label class="muted">
            by
            <select class="field" value={column} onChange={(event) => setColumn(event.currentTarget.value)}>
              {fields.map((field) => <option key={field.name}>{field.name}</option>)}
            </select>
          </label>
        </header>
        <ZoneMap zones={zones} type={type} />
      </section>
      <div class="card scroll-x" tabIndex={0} role="region" aria-label="Segments">
        <table class="listing">
          <thead><tr><th>Name</th><th class="number">Rows</th><th class="number">Size</th><th>{column} from</th><th>to</th><th>Pushed</th></tr></thead>
          <tbody>
            {segments.map((segment, i) => (
              <tr key={segment.name}>
                <td><button class="as-link mono" onClick={() => setOpen(segment)}>{segment.name}</button></td>
                <td class="number">{count(segment.rows)}</td>
                <td class="number nowrap">{bytes(segment.bytes)}</td>
                <td><span class="bound">{shown(zones[i]?.min, type)}</span></td>
                <td><span class="bound">{shown(zones[i]?.max, type)}</span></td>
                <td class="muted nowrap">{instantText(segment.pushed).slice(0, 16)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {open && <SegmentDialog segment={open} columns={columns.filter((c) => c.segment === open.name)} onClose={() => setOpen(undefined)} />}
    </>
  );
}

/** The column that segments are sorted by, else the table's time column. */
function mainColumn({ configs }: Documents): string | undefined {
  const config = configs[0]?.config;
  const [indexing, segments] = [config?.["tableIndexConfig"], config?.["segmentsConfig"]];
  const sorted = isObject(indexing) && Array.isArray(indexing["sortedColumn"]) ? indexing["sortedColumn"][0] : undefined;
  const found = sorted ?? (isObject(segments) ? segments["timeColumnName"] : undefined);
  return typeof found === "string" ? found : undefined;
}

function zonesOf(segments: Segment[], columns: SegmentColumn[], column: string, type: string): Zone[] {
  const stored = new Map(columns.filter((c) => c.column === column).map((c) => [c.segment, c]));
  // Texts have an order and no distance: each bound's place among all of them stands for it.
  const texts = /STRING|JSON|BYTES/.test(type);
  const all = [...new Set([...stored.values()].flatMap((c) => [c.min, c.max]))].filter((value) => value !== undefined).sort();
  const place = (value: string | undefined) => (value === undefined ? NaN : texts ? all.indexOf(value) : /^-?[\d.eE+-]+$/.test(value) ? Number(value) : instant(value));
  return segments.map((segment) => {
    const { min, max } = stored.get(segment.name) ?? { min: undefined, max: undefined };
    return { name: segment.name, rows: segment.rows, min, max, from: place(min), to: place(max) };
  });
}

function SegmentDialog({ segment, columns, onClose }: { segment: Segment; columns: SegmentColumn[]; onClose: () => void }) {
  return (
    <Dialog title={segment.name} wide onClose={onClose}>
      <p class="muted summary-line">{[`${count(segment.rows)} rows`, bytes(segment.bytes), segment.sortedBy && `sorted by ${segment.sortedBy}`, segment.starTrees > 0 && counted(segment.starTrees, "star-tree")].filter(Boolean).join(" · ")}</p>
      <div class="segment-columns" tabIndex={0} role="region" aria-label="Columns of the segment">
        <table class="listing">
          <thead><tr><th>Column</th><th>Stored as</th><th class="number">Distinct</th><th>Least, greatest</th><th class="number">Size</th></tr></thead>
          <tbody>
            {columns.map((column) => (
              <tr key={column.column}>
                <td><strong>{column.column}</strong></td>
                <td class="labels">{labels([column]).map((label) => <span key={label} class="tag">{label}</span>)}</td>
                <td class="number">{column.distinct === undefined ? "–" : (column.nulls > 0 ? "≥ " : "") + count(column.distinct)}</td>
                <td><Bounds low={column.min} high={column.max} type={column.type} /></td>
                <td class="number nowrap">{bytes(column.bytes)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </Dialog>
  );
}
