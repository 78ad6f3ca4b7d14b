import { cell } from "../data/format";
import type { Json } from "../data/json";
import type { Column } from "../data/query";

export interface Sort {
  column: number;
  descending: boolean;
}

export function isNumeric(type: string): boolean {
  return /^(INT|LONG|FLOAT|DOUBLE|BIG_DECIMAL)$/.test(type);
}

/** The rows in their new order; nulls come last either way, equal rows stay as they are. */
export function order(rows: Json[][], columns: Column[], sort: Sort | undefined): Json[][] {
  if (!sort) return rows;
  const { column, descending } = sort;
  const compare = isNumeric(columns[column]?.type ?? "") ? compareNumbers : compareTexts;
  return rows.toSorted((a, b) => {
    const [x, y] = [a[column], b[column]];
    if (x === null || y === null) return x === y ? 0 : x === null ? 1 : -1;
    return descending ? compare(y, x) : compare(x, y);
  });
}

function compareNumbers(a: Json | undefined, b: Json | undefined): number {
  // BIG_DECIMAL and NaN come as texts.
  const [x, y] = [a, b].map((v) => (typeof v === "bigint" ? v : Number(v))) as [number, number];
  if (Number.isNaN(x) || Number.isNaN(y)) return Number(Number.isNaN(x)) - Number(Number.isNaN(y));
  return x < y ? -1 : x > y ? 1 : 0;
}

function compareTexts(a: Json | undefined, b: Json | undefined): number {
  const [x, y] = [cell(a), cell(b)];
  return x < y ? -1 : x > y ? 1 : 0;
}
