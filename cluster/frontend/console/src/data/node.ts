/** What the node says of itself: tables, segments, shards, running queries. The one place that knows where it comes from. */
import { call, isObject, Refused } from "./http";
import type { Json } from "./json";
import { select, type Column, type Row } from "./query";

const part = encodeURIComponent;
/** A text of SQL. */
const quote = (text: string) => `'${text.replaceAll("'", "''")}'`;
const number = (value: Json | undefined) => Number(value ?? 0);
const text = (value: Json | undefined) => (value === null || value === undefined ? undefined : String(value));

export async function version(): Promise<string> {
  const said = await call("GET", "/version");
  return isObject(said) ? String(said["gamay"]) : "";
}

/** What the node cannot serve, in its own words. */
export async function degraded(): Promise<string | undefined> {
  try {
    await call("GET", "/health/readiness");
    return undefined;
  } catch (error) {
    if (error instanceof Refused && error.status === 503) return error.message.replace(/^503 /, "");
    throw error;
  }
}

export interface Table {
  kind: "offline" | "real-time" | "hybrid";
  name: string;
  rows: number;
  bytes: number;
  segments: number;
  /** Segments that cannot be read. */
  unavailable: number;
  from: string | undefined;
  to: string | undefined;
}

export async function tables(): Promise<Table[]> {
  const rows = await select(
    "SELECT name, SUM(rows) AS total_rows, SUM(bytes) AS bytes, SUM(segments) AS segments, SUM(unavailable_segments) AS unavailable_segments, " +
      "MIN(start_time) AS start_time, MAX(end_time) AS end_time, COUNT(*) AS halves, MAX(type) AS type FROM system.tables GROUP BY name ORDER BY name",
  );
  return rows.map((row) => ({
    name: String(row["name"]),
    kind: number(row["halves"]) > 1 ? "hybrid" : row["type"] === "REALTIME" ? "real-time" : "offline",
    rows: number(row["total_rows"]),
    bytes: number(row["bytes"]),
    segments: number(row["segments"]),
    unavailable: number(row["unavailable_segments"]),
    from: text(row["start_time"]),
    to: text(row["end_time"]),
  }));
}

export interface TableName {
  /** As a query names it. */
  name: string;
  /** Made by the node to look around in it. */
  system: boolean;
  /** Not known of the node's own. */
  rows: number | undefined;
  columns: Column[];
}

export async function tableNames(): Promise<TableName[]> {
  const rows = await select(
    "SELECT table_schema, table_name, column_name, pinot_type FROM information_schema.columns ORDER BY table_schema, table_name, ordinal_position",
  );
  const sizes = new Map((await tables()).filter((table) => table.kind === "offline").map((table) => [table.name, table.rows]));
  const named = Map.groupBy(rows, (row) => (row["table_schema"] === "default" ? "" : `${row["table_schema"]}.`) + String(row["table_name"]));
  const all = [...named].map(([name, columns]) => ({
    name,
    system: /^(system|information_schema)\./.test(name),
    rows: sizes.get(name),
    columns: columns.map((column) => ({ name: String(column["column_name"]), type: String(column["pinot_type"]) })),
  }));
  return all.sort((a, b) => Number(a.system) - Number(b.system));
}

export interface FunctionName {
  name: string;
  /** scalar, aggregate or window */
  kind: string;
  aliasOf: string | undefined;
  /** How it is called: `substr(text, from, to)`. */
  syntax: string | undefined;
  gives: string | undefined;
  example: string | undefined;
}

export async function functions(): Promise<FunctionName[]> {
  const rows = await select("SELECT name, kind, alias_of, syntax, gives, example FROM system.functions");
  return rows.map((row) => ({
    name: String(row["name"]),
    kind: String(row["kind"]),
    aliasOf: text(row["alias_of"]),
    syntax: text(row["syntax"]),
    gives: text(row["gives"]),
    example: text(row["example"]),
  }));
}

export interface Field extends Column {
  role: "dimension" | "metric" | "time";
  many: boolean;
}

export function fieldsOf(schema: Row): Field[] {
  const parts = [["dimensionFieldSpecs", "dimension"], ["metricFieldSpecs", "metric"], ["dateTimeFieldSpecs", "time"]] as const;
  return parts.flatMap(([key, role]) => {
    const specs = Array.isArray(schema[key]) ? schema[key].filter(isObject) : [];
    return specs.map((spec) => ({ name: String(spec["name"]), type: String(spec["dataType"]), role, many: spec["singleValueField"] === false }));
  });
}

export interface Documents {
  schema: Row;
  /** By type, in lower case. */
  configs: { type: string; config: Row }[];
}

export async function documents(table: string): Promise<Documents> {
  const said = await call("GET", `/tableConfigs/${part(table)}`);
  const { schema, ...rest } = isObject(said) ? said : {};
  const configs = ["offline", "realtime"].flatMap((type) => (isObject(rest[type]) ? [{ type, config: rest[type] }] : []));
  return { schema: isObject(schema) ? schema : {}, configs };
}

export interface Segment {
  name: string;
  rows: number;
  bytes: number;
  sortedBy: string | undefined;
  starTrees: number;
  pushed: string;
  /** Why it cannot be read. */
  error: string | undefined;
}

/** More segments than this are not looked at one by one. */
export const SEGMENTS_SHOWN = 2000;

const newest = (columns: string, table: string) =>
  `SELECT ${columns} FROM system.segments WHERE table_name = ${quote(table)} ORDER BY pushed DESC, name LIMIT ${SEGMENTS_SHOWN}`;

export async function segmentsOf(table: string): Promise<Segment[]> {
  const rows = await select(newest("name, rows, bytes, sorted_by, star_trees, pushed, error", table));
  // Of one push, the tenth segment comes after the ninth.
  const order = (a: Segment, b: Segment) => b.pushed.localeCompare(a.pushed) || a.name.localeCompare(b.name, "en", { numeric: true });
  return rows.map((row) => ({
    name: String(row["name"]),
    rows: number(row["rows"]),
    bytes: number(row["bytes"]),
    sortedBy: text(row["sorted_by"]) || undefined,
    starTrees: number(row["star_trees"]),
    pushed: String(row["pushed"]),
    error: text(row["error"]),
  })).sort(order);
}

/** A column as one segment holds it. */
export interface SegmentColumn {
  segment: string;
  column: string;
  type: string;
  encodings: string[];
  /** Its indexes included. */
  bytes: number;
  /** A lower bound if there are nulls: their placeholder is not counted, but may be a real value too. */
  distinct: number | undefined;
  min: string | undefined;
  max: string | undefined;
  nulls: number;
  sorted: boolean;
  indexes: string[];
}

export async function segmentColumnsOf(table: string): Promise<SegmentColumn[]> {
  const rows = await select(
    "SELECT segment_name, name, type, encoding, bytes, index_bytes, distinct_values, null_rows, min_value, max_value, sorted, indexes " +
      `FROM system.columns WHERE table_name = ${quote(table)} AND segment_name IN (SELECT name FROM (${newest("name, pushed", table)}) newest)`,
  );
  const list = (value: Json | undefined) => String(value ?? "").split(", ").filter(Boolean);
  return rows.map((row) => ({
    segment: String(row["segment_name"]),
    column: String(row["name"]),
    type: String(row["type"]),
    encodings: list(row["encoding"]),
    bytes: number(row["bytes"]) + number(row["index_bytes"]),
    distinct: typeof row["distinct_values"] === "number" ? row["distinct_values"] - Math.sign(number(row["null_rows"])) : undefined,
    min: text(row["min_value"]),
    max: text(row["max_value"]),
    nulls: number(row["null_rows"]),
    sorted: row["sorted"] === true,
    indexes: list(row["indexes"]),
  }));
}

export interface RunningQuery {
  id: string;
  sql: string;
  ms: number;
}

export async function runningQueries(): Promise<RunningQuery[]> {
  // It would find itself.
  const rows = await select("SELECT id, sql, running_ms FROM system.queries WHERE sql NOT LIKE '%FROM system.queries%' ORDER BY running_ms DESC");
  return rows.map((row) => ({ id: String(row["id"]), sql: String(row["sql"]), ms: number(row["running_ms"]) }));
}

export interface ExpensiveQuery {
  hash: string;
  fingerprint: string | undefined;
  user: string | undefined;
  runs: number;
  errors: number;
  totalMs: number;
  slowestMs: number;
  cpuMs: number;
  rowsScanned: number;
}

/** Without the queries of system tables, most of which are the console's own. */
export async function expensiveQueries(): Promise<ExpensiveQuery[]> {
  const rows = await select(`SELECT query_hash, user_name, max(fingerprint) AS shape, count(*) AS runs, count(error_code) AS failures,
    sum(duration_us) AS total_us, max(duration_us) AS slowest_us, sum(scan_cpu_us) AS cpu_us, sum(rows_scanned) AS scanned
    FROM system.query_log WHERE coalesce(fingerprint, '') NOT LIKE '%FROM system.%' GROUP BY 1, 2 ORDER BY total_us DESC LIMIT 20`);
  return rows.map((row) => ({
    hash: String(row["query_hash"]),
    fingerprint: text(row["shape"]),
    user: text(row["user_name"]),
    runs: number(row["runs"]),
    errors: number(row["failures"]),
    totalMs: number(row["total_us"]) / 1000,
    slowestMs: number(row["slowest_us"]) / 1000,
    cpuMs: number(row["cpu_us"]) / 1000,
    rowsScanned: number(row["scanned"]),
  }));
}

export async function cancelQuery(id: string): Promise<void> {
  const brokers = await call("GET", "/queries");
  const broker = Object.entries(isObject(brokers) ? brokers : {}).find(([, queries]) => isObject(queries) && id in queries);
  if (broker) await call("DELETE", `/query/${part(broker[0])}/${part(id)}`);
}

export async function dropTable(table: string): Promise<void> {
  await call("DELETE", `/tableConfigs/${part(table)}`);
}

/** The figures of `/metrics`: series with their labels, as they are written there. Asking for them is no query. */
export async function metrics(): Promise<Map<string, number>> {
  const lines = String(await call("GET", "/metrics")).split("\n").filter((line) => line && !line.startsWith("#"));
  return new Map(lines.map((line) => [line.slice(0, line.lastIndexOf(" ")), Number(line.slice(line.lastIndexOf(" ") + 1))]));
}

export interface Node {
  name: string;
  version: string;
  controller: string;
  broker: string;
  started: string;
  /** What it found, a line each. */
  machine: string[];
  memoryUsed: number;
  memoryLimit: number;
  /** What costs something here and could be otherwise. */
  notes: string[];
}

export async function nodes(): Promise<Node[]> {
  const lines = (value: Json | undefined) => String(value ?? "").split("\n").filter(Boolean);
  return (await select("SELECT * FROM system.nodes")).map((row) => ({
    name: String(row["name"]),
    version: String(row["version"]),
    controller: String(row["controller"]),
    broker: String(row["broker"]),
    started: String(row["started"]),
    machine: [...lines(row["machine"]), ...lines(row["executor"])],
    memoryUsed: number(row["memory_used_bytes"]),
    memoryLimit: number(row["memory_limit_bytes"]),
    notes: lines(row["notes"]),
  }));
}
