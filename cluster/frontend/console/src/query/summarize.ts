/** What is in each column of an answer, told from its rows. */
import { cell, instant, time } from "../data/format";
import type { Json } from "../data/json";
import type { Column } from "../data/query";
import { isNumeric, order } from "../ui/sort";
import { roleOf, type Role } from "./choose_chart";

export interface Summary {
  name: string;
  type: string;
  role: Role;
  nulls: number;
  distinct: number;
  /** Of numbers, times and texts, as they are read. */
  least: string;
  greatest: string;
  /** Rows in equal parts between the least and the greatest; of numbers and times with several values. */
  parts: number[];
  /** The texts that come most often, the first with the most rows. */
  often: { text: string; rows: number }[];
}

const PARTS = 24;
const OFTEN = 3;

export function summarize(columns: Column[], rows: Json[][]): Summary[] {
  return columns.map((column, i) => {
    const role = roleOf(column, rows, i);
    const values = rows.map((row) => row[i] ?? null).filter((value) => value !== null);
    const counts = new Map<string, number>();
    for (const value of values) {
      const text = cell(value);
      counts.set(text, (counts.get(text) ?? 0) + 1);
    }
    const place = (value: Json) => (role === "time" ? instant(value) : Number(value));
    const [least, greatest] = ends(column, values);
    const shown = (value: Json | undefined) => (value === undefined ? "" : role === "time" ? time(instant(value)) : cell(value));
    return {
      name: column.name,
      type: column.type,
      role,
      nulls: rows.length - values.length,
      distinct: counts.size,
      least: shown(least),
      greatest: shown(greatest),
      parts: role === "text" || counts.size < 2 ? [] : inParts(values.map(place).filter(Number.isFinite)),
      often: role === "text" ? [...counts].sort((a, b) => b[1] - a[1]).slice(0, OFTEN).map(([text, n]) => ({ text, rows: n })) : [],
    };
  });
}

/** As a sort by the column has them; NaN is greater than all numbers and no end of them. */
function ends(column: Column, values: Json[]): [Json | undefined, Json | undefined] {
  const known = isNumeric(column.type) ? values.filter((value) => !Number.isNaN(Number(value))) : values;
  const sorted = order(known.map((value) => [value]), [column], { column: 0, descending: false });
  return [sorted[0]?.[0], sorted.at(-1)?.[0]];
}

function inParts(places: number[]): number[] {
  const low = places.reduce((a, b) => Math.min(a, b), Infinity);
  const high = places.reduce((a, b) => Math.max(a, b), -Infinity);
  if (!(high > low)) return [];
  // Few whole numbers have a part each.
  const whole = high - low < PARTS && places.every(Number.isInteger);
  const parts = Array<number>(whole ? high - low + 1 : PARTS).fill(0);
  for (const at of places) parts[Math.min(parts.length - 1, Math.floor(((at - low) / (high - low)) * parts.length))]!++;
  return parts;
}
