/** Whole numbers beyond 2^53 are kept as bigint. */
export type Json = null | boolean | number | bigint | string | Json[] | { [key: string]: Json };

const TOKEN = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;
const WIDE = /^-?\d{16,}$/;

/** Parses JSON without rounding any whole number. */
export function parse(text: string): Json {
  // Node ids have 16 digits and are exact, and the status of a fleet is too large for the slow way.
  if ((text.match(/(?<![\d.])\d{16,}/g) ?? []).every((digits) => Number.isSafeInteger(Number(digits)))) return JSON.parse(text) as Json;
  // JSON.parse rounds before anybody is asked, so wide numbers go through it as strings with a mark that no string has.
  let mark = "#";
  while (text.includes(`"${mark}`)) mark += "#";
  const marked = text.replace(TOKEN, (token) => (WIDE.test(token) ? `"${mark}${token}"` : token));
  return JSON.parse(marked, (_, value: unknown) => {
    if (typeof value !== "string" || !value.startsWith(mark)) return value;
    const wide = BigInt(value.slice(mark.length));
    const number = Number(wide);
    return Number.isSafeInteger(number) ? number : wide;
  }) as Json;
}

/** Writes JSON with all digits of whole numbers. */
export function write(value: Json, indent = ""): string {
  if (typeof value === "bigint") return value.toString();
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  const inner = `${indent}  `;
  if (Array.isArray(value)) {
    const parts = value.map((item) => write(item, inner));
    const short = parts.join(", ");
    if (short.length < 100 && !short.includes("\n")) return `[${short}]`;
    return `[\n${inner}${parts.join(`,\n${inner}`)}\n${indent}]`;
  }
  const parts = Object.entries(value).map(([key, item]) => `${JSON.stringify(key)}: ${write(item, inner)}`);
  return parts.length === 0 ? "{}" : `{\n${inner}${parts.join(`,\n${inner}`)}\n${indent}}`;
}
