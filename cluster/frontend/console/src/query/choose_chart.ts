/** Which picture fits an answer, told by its columns. */
import { cell, instant } from "../data/format";
import type { Json } from "../data/json";
import type { Column } from "../data/query";
import { isNumeric } from "../ui/sort";

export type Role = "time" | "number" | "text";

export interface Choice {
  kind: "lines" | "bars";
  x: number;
  values: number[];
  /** The column whose values make lines of their own. */
  split: number | undefined;
}

const NOT_ADDITIVE = /(^|[^a-z])(avg|average|mean|median|min|max|ratio|rate|percent[a-z]*)([^a-z]|$)/i;
const DATE = /^\d{4}-\d\d(-\d\d([ T]\d\d:\d\d(:\d\d(\.\d+)?)?)?)?Z?$/;

export function roleOf(column: Column, rows: Json[][], i: number): Role {
  const sample = rows.slice(0, 50).map((row) => row[i]).filter((value) => value !== null);
  if (column.type === "TIMESTAMP") return "time";
  if (isNumeric(column.type)) {
    const named = /time|date|day|month|year|hour|week|_at$|^ts$/i.test(column.name);
    // Milliseconds between 1980 and 2100.
    return named && sample.length > 0 && sample.every((value) => Number(value) > 3.1e11 && Number(value) < 4.2e12) ? "time" : "number";
  }
  return sample.length > 0 && sample.every((value) => typeof value === "string" && DATE.test(value)) ? "time" : "text";
}

/** Undefined: there is no number to draw. */
export function choose(columns: Column[], rows: Json[][]): Choice | undefined {
  const roles = columns.map((column, i) => roleOf(column, rows, i));
  const all = (role: Role) => roles.flatMap((r, i) => (r === role ? [i] : []));
  const [times, numbers, texts] = [all("time"), all("number"), all("text")];
  if (rows.length === 0 || numbers.length === 0) return undefined;
  const time = times[0];
  if (time === undefined && texts[0] !== undefined) return { kind: "bars", x: texts[0], values: numbers.slice(0, 1), split: undefined };
  let x = time ?? numbers[0]!;
  let key = secondKey(columns, rows, x);
  // Of year and month, each year is a line over the months.
  if (time === undefined && key !== undefined && distinct(rows, x) <= LINES && distinct(rows, key) > distinct(rows, x)) [x, key] = [key, x];
  const values = numbers.filter((i) => i !== x && i !== key);
  if (values.length === 0) return undefined;
  const split = splitFor(columns, rows, x, values[0]!);
  if (time === undefined && split === undefined && rows.length <= 40) return { kind: "bars", x, values: values.slice(0, 1), split: undefined };
  return { kind: "lines", x, values: split === undefined ? alike(values, rows) : values.slice(0, 1), split };
}

/** The column that tells the rows of one place apart: a text, or a number as in GROUP BY month, day. */
function secondKey(columns: Column[], rows: Json[][], x: number): number | undefined {
  const others = columns.flatMap((_, i) => (i === x ? [] : [i]));
  const text = others.find((i) => roleOf(columns[i]!, rows, i) === "text");
  const tells = (keys: number[]) => new Set(rows.map((row) => keys.map((i) => cell(row[i])).join("\n"))).size === rows.length;
  if (text !== undefined || tells([x])) return text;
  // The last number is what was counted.
  return others.filter((i) => isNumeric(columns[i]!.type)).slice(0, -1).find((i) => tells([x, i]));
}

/** The column whose values make lines of their own; numbers do where they are few. */
export function splitFor(columns: Column[], rows: Json[][], x: number, value: number): number | undefined {
  const key = secondKey(columns, rows, x);
  if (key === undefined || key === value) return undefined;
  return roleOf(columns[key]!, rows, key) === "text" || distinct(rows, key) <= LINES ? key : undefined;
}

function distinct(rows: Json[][], i: number): number {
  return new Set(rows.map((row) => cell(row[i]))).size;
}

/** The first column of numbers and those that can share its scale. */
function alike(columns: number[], rows: Json[][]): number[] {
  const most = (i: number) => rows.reduce((max, row) => Math.max(max, Math.abs(Number(row[i] ?? 0)) || 0), 0);
  const first = most(columns[0]!);
  return columns.filter((i) => {
    const other = most(i);
    return i === columns[0] || (other <= first * 20 && other * 20 >= first);
  });
}

export interface Series {
  name: string;
  values: (number | null)[];
}

/** The most lines that can be told apart. */
export const LINES = 8;

export interface Drawn {
  x: number[];
  series: Series[];
  /** Lines that are not drawn. */
  left: number;
  /** The most rows that are added up in one point. */
  together: number;
  /** Such rows are averaged instead, because a sum of their values means nothing. */
  averaged?: boolean;
}

/** Rows as lines over sorted places; milliseconds where the place is a time. */
export function lines(columns: Column[], rows: Json[][], choice: Choice): Drawn {
  const time = roleOf(columns[choice.x]!, rows, choice.x) === "time";
  const place = (row: Json[]) => (time ? instant(row[choice.x]) : Number(row[choice.x]));
  const kept = rows.filter((row) => row[choice.x] !== null && Number.isFinite(place(row)));
  const x = [...new Set(kept.map(place))].sort((a, b) => a - b);
  const index = new Map(x.map((value, i) => [value, i]));
  const nameOf = (row: Json[], value: number) => {
    if (choice.split === undefined) return columns[value]!.name;
    const split = columns[choice.split]!;
    return (isNumeric(split.type) ? `${split.name} ` : "") + (cell(row[choice.split]) || "null");
  };
  const found = new Map<string, { values: (number | null)[]; rows: number[]; sum: number }>();
  for (const row of kept) {
    for (const value of choice.values) {
      const name = nameOf(row, value);
      let one = found.get(name);
      if (!one) found.set(name, (one = { values: x.map(() => null), rows: x.map(() => 0), sum: 0 }));
      if (row[value] === null) continue;
      const at = index.get(place(row))!;
      one.values[at] = (one.values[at] ?? 0) + Number(row[value]);
      one.rows[at]!++;
      one.sum += Math.abs(Number(row[value])) || 0;
    }
  }
  const all = [...found].map(([name, one]) => ({ name, ...one }));
  const averaged = choice.values.some((i) => NOT_ADDITIVE.test(columns[i]!.name.replace(/([a-z])([A-Z])/g, "$1_$2")));
  const byText = choice.split !== undefined && !isNumeric(columns[choice.split]!.type);
  const shown = byText ? all.sort((a, b) => b.sum - a.sum) : all;
  return {
    x,
    series: shown.slice(0, LINES).map((one) => ({ name: one.name, values: one.values.map((sum, i) => (averaged && sum !== null ? sum / one.rows[i]! : sum)) })),
    averaged,
    left: Math.max(0, all.length - LINES),
    together: all.reduce((most, one) => one.rows.reduce((a, b) => Math.max(a, b), most), 0),
  };
}
