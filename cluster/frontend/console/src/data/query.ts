/** Asks the node in SQL. */
import { call, isObject, read, Refused, UNREACHABLE } from "./http";
import type { Json } from "./json";

export interface Column {
  name: string;
  type: string;
}

/** An operator of the plan that ran, with what runs below it. */
export interface Operator {
  type: string;
  detail: string;
  rows: number | undefined;
  nanos: number | undefined;
  children: Operator[];
}

export interface Answer {
  columns: Column[];
  rows: Json[][];
  /** The answer was longer than what a page can hold. */
  cut: boolean;
  plan: Operator | undefined;
  /** From the click to the last row. */
  elapsedMs: number;
  /** What the broker says of the query beside its rows. */
  facts: { [key: string]: Json };
}

export interface Problem {
  message: string;
  code: number | undefined;
  /** From 1, in the text that was sent. */
  line: number | undefined;
  column: number | undefined;
}

export class QueryError extends Error {
  constructor(readonly problem: Problem) {
    super(problem.message);
  }
}

export interface Options {
  timeoutSeconds: number;
  nullHandling: boolean;
  /** Pinot's single-stage reading instead of the multi-stage one. */
  singleStage: boolean;
}

/** Characters of an answer after which no more is read. */
const ANSWER_MAX = 64 << 20;

/** The options as Pinot's clients send them. */
export function queryOptions(options: Options): string {
  const all = [`timeoutMs=${Math.round(options.timeoutSeconds * 1000)}`];
  all.push(`enableNullHandling=${options.nullHandling}`, `useMultistageEngine=${!options.singleStage}`);
  return all.join(";");
}

export interface Running {
  answer: Promise<Answer>;
  cancel(): void;
}

let count = 0;

export function ask(sql: string, options: Options, trace: boolean): Running {
  const id = `console-${Date.now().toString(36)}-${count++}-${Math.random().toString(36).slice(2, 8)}`;
  const abort = new AbortController();
  const body = { sql, trace, queryOptions: `${queryOptions(options)};clientQueryId=${id}` };
  const cancel = () => {
    // The broker answers a cancelled query at once; if it cannot be told, the connection's end tells it.
    call("DELETE", `/clientQuery/${id}`).catch(() => abort.abort());
  };
  return { answer: run(body, abort.signal), cancel };
}

export type Row = { [column: string]: Json };

/** Rows of a query of the console's own. */
export async function select(sql: string): Promise<Row[]> {
  const { columns, rows } = await run({ sql, queryOptions: "useMultistageEngine=true;enableNullHandling=true" });
  return rows.map((row) => Object.fromEntries(columns.map((column, i) => [column.name, row[i] ?? null])));
}

async function run(body: { [key: string]: Json }, signal?: AbortSignal): Promise<Answer> {
  const started = performance.now();
  const [text, cut] = await send(body, signal).catch((error: unknown) => {
    if (signal?.aborted) throw new Refused(0, "the query was cancelled");
    throw error instanceof Refused ? error : new Refused(0, UNREACHABLE);
  });
  const answer = read(200, text);
  if (!isObject(answer)) throw new Refused(0, UNREACHABLE);
  const { resultTable, exceptions, ...facts } = answer;
  const first = Array.isArray(exceptions) ? exceptions[0] : undefined;
  if (isObject(first)) throw new QueryError(problem(String(first["message"]), Number(first["errorCode"])));
  const { columns, rows } = table(resultTable);
  const plan = facts["stageStats"];
  return {
    columns,
    rows,
    cut,
    plan: isObject(plan) ? operator(plan) : undefined,
    elapsedMs: performance.now() - started,
    facts,
  };
}

async function send(body: Json, signal?: AbortSignal): Promise<[string, boolean]> {
  const answer = await fetch("/sql", { method: "POST", body: JSON.stringify(body), signal: signal ?? null });
  if (answer.status === 401) read(answer.status, await answer.text());
  if (!answer.body) return [await answer.text(), false];
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  const parts: string[] = [];
  let length = 0;
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return [parts.join(""), false];
    parts.push(value);
    length += value.length;
    if (length > ANSWER_MAX) {
      await reader.cancel();
      return [cutAtRow(parts.join("")), true];
    }
  }
}

/** An answer that was cut off, closed behind its last whole row. */
export function cutAtRow(text: string): string {
  for (let end = text.lastIndexOf("],["); end > 0; end = text.lastIndexOf("],[", end - 1)) {
    const closed = `${text.slice(0, end)}]]}}`;
    try {
      JSON.parse(closed);
      return closed;
    } catch {
      // The place is inside of a row or of a text.
    }
  }
  throw new Refused(200, "A single row is larger than what a page can show; select fewer columns.");
}

function table(value: Json | undefined): { columns: Column[]; rows: Json[][] } {
  if (!isObject(value) || !isObject(value["dataSchema"])) return { columns: [], rows: [] };
  const names = value["dataSchema"]["columnNames"] as string[];
  const types = value["dataSchema"]["columnDataTypes"] as string[];
  return { columns: names.map((name, i) => ({ name, type: types[i] ?? "" })), rows: value["rows"] as Json[][] };
}

const PLACE = / at line (\d+), column (\d+)$/;

/** The broker ends a message with its place: "... at line 2, column 3". */
export function problem(message: string, code?: number): Problem {
  const place = PLACE.exec(message);
  const said = message.replace(PLACE, "").replace(/^\w+Error: /, "");
  return { message: said, code, line: place ? Number(place[1]) : undefined, column: place ? Number(place[2]) : undefined };
}

function operator(value: { [key: string]: Json }): Operator {
  const number = (key: string) => (typeof value[key] === "number" ? (value[key] as number) : undefined);
  const children = Array.isArray(value["children"]) ? value["children"].filter(isObject).map(operator) : [];
  return {
    type: String(value["type"] ?? ""),
    detail: String(value["detail"] ?? ""),
    rows: number("emittedRows"),
    nanos: number("executionTimeNs"),
    children,
  };
}
