import { useMemo, useState } from "preact/hooks";
import { cell, count } from "../data/format";
import type { Json } from "../data/json";
import type { Column } from "../data/query";
import { lazy } from "../ui/lazy";
import { isNumeric } from "../ui/sort";
import { choose, lines, roleOf, splitFor, type Choice } from "./choose_chart";
import "./chart.css";

const Lines = lazy(async () => (await import("./lines")).Lines);

/** Bars that fit a page. */
const BARS = 100;

/** A picture of an answer. Another answer needs another chart, which a `key` makes: the choice is of these columns. */
export function Chart({ columns, rows }: { columns: Column[]; rows: Json[][] }) {
  const [choice, setChoice] = useState(() => choose(columns, rows));
  const drawn = useMemo(() => (choice?.kind === "lines" ? lines(columns, rows, choice) : undefined), [choice]);
  if (!choice) {
    return <p class="muted chart-none">A chart needs a column of numbers and one to set them against.</p>;
  }
  const numbers = columns.flatMap((column, i) => (isNumeric(column.type) ? [i] : []));
  const change = (part: Partial<Choice>) => {
    const next = { ...choice, ...part };
    const split = next.kind === "lines" ? splitFor(columns, rows, next.x, next.values[0]!) : undefined;
    setChoice({ ...next, values: next.kind === "bars" || split !== undefined ? next.values.slice(0, 1) : next.values, split });
  };
  return (
    <div class="chart">
      <div class="chart-head">
        <label>Show
          <select class="field" value={choice.values[0]} onChange={(event) => change({ values: [Number(event.currentTarget.value)] })}>
            {numbers.map((i) => <option key={i} value={i}>{columns[i]!.name}</option>)}
          </select>
        </label>
        <label>by
          <select class="field" value={choice.x} onChange={(event) => change({ x: Number(event.currentTarget.value) })}>
            {columns.map((column, i) => <option key={i} value={i}>{column.name}</option>)}
          </select>
        </label>
        <label>as
          <select class="field" value={choice.kind} onChange={(event) => change({ kind: event.currentTarget.value as Choice["kind"] })}>
            <option value="lines">lines</option>
            <option value="bars">bars</option>
          </select>
        </label>
      </div>
      {drawn
        ? <Lines {...drawn} time={roleOf(columns[choice.x]!, rows, choice.x) === "time"} by={columns[choice.x]!.name} />
        : <Bars rows={rows} names={namesFor(columns, rows, choice.x)} value={choice.values[0]!} />}
    </div>
  );
}

/** Rows of several texts are told apart by all of them. */
function namesFor(columns: Column[], rows: Json[][], x: number): number[] {
  const texts = columns.flatMap((column, i) => (roleOf(column, rows, i) === "text" ? [i] : []));
  return texts.includes(x) ? [x, ...texts.filter((i) => i !== x)] : [x];
}

function Bars({ rows, names, value }: { rows: Json[][]; names: number[]; value: number }) {
  const nameOf = (row: Json[]) => names.map((i) => (row[i] === null ? "null" : cell(row[i]))).join(" · ");
  const shown = rows.slice(0, BARS);
  const values = shown.map((row) => Number(row[value] ?? 0) || 0);
  const [low, high] = [Math.min(0, ...values), Math.max(0, ...values)];
  const part = (n: number) => `${(100 * n) / (high - low || 1)}%`;
  return (
    <div class="bars" tabIndex={0} role="figure" aria-label="Bars">
      <ol>
        {shown.map((row, i) => (
          <li key={i}>
            <span class="bar-name" title={nameOf(row)}>{nameOf(row)}</span>
            <span class="bar-room">
              <i style={{ left: part(Math.min(0, values[i]!) - low), width: part(Math.abs(values[i]!)) }} />
            </span>
            <span class="number">{row[value] === null ? "null" : short(row[value])}</span>
          </li>
        ))}
      </ol>
      {rows.length > BARS && <p class="muted">The first {BARS} of {count(rows.length)} rows</p>}
    </div>
  );
}

const digits = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 6 });

function short(value: Json | undefined): string {
  return typeof value === "number" && !Number.isInteger(value) ? digits.format(value) : typeof value === "string" ? value : count(value as number);
}
