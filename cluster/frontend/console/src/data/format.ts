/** Numbers, sizes and times as people read them. */
import { write, type Json } from "./json";

const grouped = new Intl.NumberFormat("en-US");

export function count(value: number | bigint): string {
  return grouped.format(value);
}

export function counted(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}

export function bytes(value: number): string {
  const units = ["B", "KB", "MB", "GB", "TB", "PB"];
  let unit = 0;
  while (value >= 999.5 && unit < units.length - 1) {
    value /= 1000;
    unit++;
  }
  return `${unit === 0 || value >= 99.95 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

/** A duration with three digits at most. */
export function duration(ms: number): string {
  if (ms < 0.9995) return `${Math.round(ms * 1000)} µs`;
  if (ms < 999.5) return `${ms < 99.95 ? ms.toFixed(1) : Math.round(ms)} ms`;
  const seconds = ms / 1000;
  if (seconds < 99.95) return `${seconds.toFixed(1)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 100) return `${minutes} min ${Math.round(seconds % 60)} s`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} h ${minutes % 60} min` : `${Math.floor(hours / 24)} days`;
}

/** Milliseconds since 1970 in UTC, without the parts that are zero. */
export function time(ms: number): string {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return String(ms);
  return date.toISOString().replace("T", " ").replace(/(:00)?\.000Z$|Z$/, "").replace(/ 00:00$/, "");
}

/** A cell as text; null is the empty text. */
export function cell(value: Json | undefined): string {
  if (value === null || value === undefined) return "";
  return typeof value === "object" ? write(value) : String(value);
}

/** A time of an answer, which is in UTC, in milliseconds. */
export function instant(value: Json | undefined): number {
  if (typeof value !== "string") return Number(value);
  const text = value.replace(" ", "T").replace(/Z$/, "");
  return Date.parse(text.includes("T") ? `${text}Z` : text);
}

export function instantText(value: string | undefined): string {
  return value === undefined ? "–" : time(instant(value));
}
