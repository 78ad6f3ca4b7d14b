import { useMemo } from "preact/hooks";
import { count, counted } from "../data/format";
import type { Json } from "../data/json";
import type { Column } from "../data/query";
import { summarize, type Summary as Of } from "./summarize";
import "./summary.css";

/** How the values of each column are spread over the rows that are here. */
export function Summary({ columns, rows }: { columns: Column[]; rows: Json[][] }) {
  const all = useMemo(() => summarize(columns, rows), [columns, rows]);
  if (rows.length === 0) return <p class="muted chart-none">There are no rows to look at.</p>;
  return (
    <ul class="spread" tabIndex={0} aria-label="Columns of the answer">
      {all.map((column, i) => (
        <li key={i} class="card">
          <header><strong title={column.name}>{column.name}</strong><small>{column.type.toLowerCase()}</small></header>
          {column.parts.length > 0 ? <Parts column={column} /> : column.often.length > 0 ? <Often column={column} rows={rows.length} /> : null}
          {column.role !== "text" && <p class="spread-ends"><span>{column.least}</span>{column.greatest !== column.least && <span>{column.greatest}</span>}</p>}
          <footer class="muted">
            {counted(column.distinct, "value")}
            {column.nulls > 0 && ` · ${share(column.nulls, rows.length)} null`}
          </footer>
        </li>
      ))}
    </ul>
  );
}

function Parts({ column }: { column: Of }) {
  const most = Math.max(...column.parts);
  return (
    <svg viewBox={`0 0 ${column.parts.length * 10} 48`} preserveAspectRatio="none" role="img" aria-label={`Rows between ${column.least} and ${column.greatest}`}>
      {column.parts.map((rows, i) => {
        const height = rows === 0 ? 0 : Math.max(1.5, (48 * rows) / most);
        return <rect key={i} x={i * 10 + 0.75} width={8.5} y={48 - height} height={height}><title>{counted(rows, "row")}</title></rect>;
      })}
    </svg>
  );
}

function Often({ column, rows }: { column: Of; rows: number }) {
  return (
    <ol>
      {column.often.map(({ text, rows: n }) => (
        <li key={text} title={`${text}: ${count(n)}`}>
          <i style={{ width: `${(100 * n) / rows}%` }} />
          <span>{text === "" ? '""' : text}</span><small>{share(n, rows)}</small>
        </li>
      ))}
    </ol>
  );
}

function share(part: number, all: number): string {
  const percent = (100 * part) / all;
  return percent < 0.1 ? "< 0.1 %" : `${percent < 10 ? percent.toFixed(1) : Math.round(percent)} %`;
}
