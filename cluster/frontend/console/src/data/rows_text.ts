/** Rows as texts for other programs. */
import { cell } from "./format";
import { write, type Json } from "./json";
import type { Column } from "./query";

/** Puts an apostrophe before text that a spreadsheet would run as a formula. Decimals and infinities are strings, but not text. */
function escaped(value: Json, column?: Column): string {
  const isText = typeof value === "string" && !/^(INT|LONG|FLOAT|DOUBLE|BIG_DECIMAL)$/.test(column?.type ?? "");
  return isText && /^([\t\r]|\s*[=+\-@])/.test(value) ? `'${value}` : cell(value);
}

/** RFC 4180; a null is an empty cell and an empty text is `""`, as `gamay ingest` reads them. */
export function csv(columns: Column[], rows: Json[][]): string {
  const quote = (text: string) => (/[",;\t\r\n]|^ | $/.test(text) ? `"${text.replaceAll('"', '""')}"` : text);
  const line = (row: Json[]) => row.map((value, i) => (value === "" ? '""' : quote(escaped(value, columns[i])))).join(",");
  return [columns.map((column) => quote(escaped(column.name))).join(","), ...rows.map(line), ""].join("\r\n");
}

/** An array with an object for each row. */
export function json(columns: Column[], rows: Json[][]): string {
  const object = (row: Json[]) => `{${columns.map((column, i) => `${JSON.stringify(column.name)}: ${flat(row[i] ?? null)}`).join(", ")}}`;
  return `[\n${rows.map(object).join(",\n")}\n]\n`;
}

function flat(value: Json): string {
  return Array.isArray(value) ? `[${value.map(flat).join(", ")}]` : write(value);
}

/** Cells as a sheet takes them when they are pasted: tabs between, texts with breaks in quotes. */
export function tsv(rows: Json[][], columns: Column[] = []): string {
  const text = (value: Json, i: number) => {
    const said = escaped(value, columns[i]);
    return /[\t\n\r"]/.test(said) ? `"${said.replaceAll('"', '""')}"` : said;
  };
  return rows.map((row) => row.map(text).join("\t")).join("\n");
}
