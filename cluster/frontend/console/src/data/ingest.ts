/** Sends files to the node. */
import { isObject, read, Refused, UNREACHABLE } from "./http";
import type { Json } from "./json";
import { fieldsOf } from "./node";

export interface Sending {
  done: Promise<Json>;
  stop(): void;
}

/** A person ended it. The node gives up the work on a file whose sender went away. */
export class Stopped extends Error {
  constructor(
    /** All of the file had arrived. */
    readonly arrived: boolean,
  ) {
    super("Stopped; nothing of the file was loaded.");
  }
}

/** Posts a file as a form; `onProgress` gets the share of its bytes that went out. */
export function send(path: string, file: File, onProgress: (share: number) => void): Sending {
  // fetch does not say how far an upload is.
  const request = new XMLHttpRequest();
  let arrived = false;
  const done = new Promise<Json>((resolve, reject) => {
    request.upload.onprogress = (event) => onProgress(event.total > 0 ? event.loaded / event.total : 0);
    request.upload.onload = () => {
      arrived = true;
      onProgress(1);
    };
    request.onload = () => {
      try {
        resolve(read(request.status, request.responseText));
      } catch (error) {
        reject(error);
      }
    };
    request.onerror = () => reject(new Refused(0, UNREACHABLE));
    request.onabort = () => reject(new Stopped(arrived));
  });
  request.open("POST", path);
  const form = new FormData();
  form.append("file", file, file.name);
  request.send(form);
  return { done, stop: () => request.abort() };
}

export type Schema = { [key: string]: Json };

/** What a person says of a file where its bytes do not tell it. The node's messages ask for it by the command line's names. */
export const HINTS = {
  "--time-format": { title: "Time format", example: "1:DAYS:SIMPLE_DATE_FORMAT:dd.MM.yyyy", property: undefined },
  "--encoding": { title: "Encoding", example: "windows-1252", property: "recordReader.prop.encoding" },
  "--delimiter": { title: "Delimiter", example: ";", property: "recordReader.prop.delimiter" },
  "--escape": { title: "Escape", example: "\\", property: "recordReader.prop.escapeCharacter" },
  "--format": { title: "Format", example: "csv", property: "inputFormat" },
  "--skip-lines": { title: "Lines to skip", example: "2", property: "recordReader.prop.skipLines" },
  "--header": { title: "Column names", example: "id,city,price", property: "recordReader.prop.header" },
  "--null-token": { title: "NULL marker", example: "unknown", property: "recordReader.prop.nullStringValue" },
  "--quote": { title: "Quote", example: "none", property: "recordReader.prop.quoteCharacter" },
  "--decimal-mark": { title: "Decimal mark", example: "comma", property: "recordReader.prop.decimalMark" },
  "--date-order": { title: "Date order", example: "dmy", property: "recordReader.prop.dateOrder" },
  "--time-column": { title: "Column to convert", example: "ts", property: "recordReader.prop.timeColumn" },
  // Said with yes or no.
  "--ignore-unknown-columns": { title: "Pass over unknown columns", example: undefined, property: "ignoreUnknownColumns" },
  "--keep-text": { title: "Keep as text", example: undefined, property: "recordReader.prop.keepText" },
  "--keep-all-rows": { title: "Keep all rows", example: undefined, property: "recordReader.prop.keepAllRows" },
  "--skip-empty-rows": { title: "Skip empty rows", example: undefined, property: "recordReader.prop.skipEmptyRows" },
  "--allow-any-time": { title: "Allow any time", example: undefined, property: "recordReader.prop.allowAnyTime" },
  "--drop-leading-zeros": { title: "Drop leading zeros", example: undefined, property: "recordReader.prop.dropLeadingZeros" },
} as const;
export type Hint = keyof typeof HINTS;
export type Hints = Partial<Record<Hint, string>>;

const HINT = new RegExp(`(?:${Object.keys(HINTS).join("|")})(?![\\w-])`, "g");

/** The hints that a message asks for. */
export function hintsIn(message: string): Hint[] {
  return [...new Set(message.match(HINT) as Hint[] | null)];
}

/** A message with the names that the page has for its fields. */
export function withTitles(message: string): string {
  return message.replace(HINT, (hint) => `“${HINTS[hint as Hint].title}”`);
}

/** How to read a file, as the node takes it. */
export function readingOf(hints: Hints): { [parameter: string]: string } {
  const said = (Object.entries(hints) as [Hint, string][]).flatMap(([hint, value]) => (value && HINTS[hint].property ? [[HINTS[hint].property, value]] : []));
  if (hints["--time-column"] && hints["--time-format"]) said.push(["recordReader.prop.timeFormat", hints["--time-format"]]);
  // The node splits the names at the delimiter, as Pinot does.
  const delimiter = hints["--delimiter"]?.replace("\\t", "\t");
  if (hints["--header"] && delimiter) said.push([HINTS["--header"].property, hints["--header"].split(",").join(delimiter)]);
  return said.length > 0 ? { batchConfigMapStr: JSON.stringify(Object.fromEntries(said)) } : {};
}

export function inferSchema(table: string, file: File, timeColumn: string, hints: Hints, onProgress: (share: number) => void): Sending {
  const time = timeColumn ? { timeColumn, timeFormat: hints["--time-format"] ?? "" } : {};
  return send(`/ingestFromFile/schema?${new URLSearchParams({ tableName: table, ...time, ...readingOf(hints) })}`, file, onProgress);
}

export function ingest(table: string, file: File, hints: Hints, onProgress: (share: number) => void): Sending {
  return send(`/ingestFromFile?${new URLSearchParams({ tableNameWithType: `${table}_OFFLINE`, ...readingOf(hints) })}`, file, onProgress);
}

export interface Loaded {
  rows: number;
  segments: number;
  bytes: number;
}

export function loaded(answer: Json): Loaded {
  const said = isObject(answer) ? answer : {};
  return { rows: Number(said["rows"]), segments: Number(said["segments"]), bytes: Number(said["bytes"]) };
}

/** How the node interpreted a file. */
export function notesOf(response: Json): string[] {
  return isObject(response) && Array.isArray(response["notes"]) ? response["notes"].map(String) : [];
}

/** What a table needs beside its schema. */
export function tableConfig(table: string, timeColumn: string, sortColumn: string): Json {
  return {
    tableName: `${table}_OFFLINE`,
    tableType: "OFFLINE",
    segmentsConfig: { replication: "1", ...(timeColumn ? { timeColumnName: timeColumn } : {}) },
    tableIndexConfig: { loadMode: "MMAP", nullHandlingEnabled: true, ...(sortColumn ? { sortedColumn: [sortColumn] } : {}) },
    tenants: {},
    metadata: { customConfigs: { inferredSchema: "true" } },
  };
}

/** Whether two files can be parts of one table. */
export function sameColumns(a: Schema, b: Schema): boolean {
  const columns = (schema: Schema) => fieldsOf(schema).map(({ name, many }) => `${name}${many ? "[]" : ""}`).sort().join("\n");
  return columns(a) === columns(b);
}

/** The schema that takes the rows of all: the first's, with types that lose nothing of the others. */
export function joinSchemas(schemas: Schema[]): Schema {
  const [first, ...others] = schemas;
  const types = (name: string) => others.flatMap((schema) => fieldsOf(schema).filter((field) => field.name === name).map(({ type }) => type));
  const joined = (field: Schema) => ({ ...field, dataType: types(String(field["name"])).reduce(wider, String(field["dataType"])) });
  const columns = (key: string, value: Json) => (/^(dimension|metric)FieldSpecs$/.test(key) ? (value as Schema[]).map(joined) : value);
  return Object.fromEntries(Object.entries(first!).map(([key, value]) => [key, columns(key, value)]));
}

/** As the node joins the types that it finds in several files. */
function wider(a: string, b: string): string {
  if (a === b) return a;
  const both = new Set([a, b]);
  const within = (...types: string[]) => [...both].every((type) => types.includes(type));
  if (within("INT", "LONG")) return "LONG";
  if (within("INT", "FLOAT", "DOUBLE")) return "DOUBLE";
  return within("INT", "LONG", "FLOAT", "DOUBLE", "BIG_DECIMAL") ? "BIG_DECIMAL" : "STRING";
}

const ENDINGS = /(\.(gz|zst|csv|tsv|jsonl?|ndjson|parquet|avro|orc))+$/i;

/** trips-01.csv and trips-02.csv are parts of `trips`; what shares no beginning is none of one table. */
export function sharedName(files: string[]): string | undefined {
  const [first = "", ...others] = files.map((file) => file.replace(ENDINGS, ""));
  let length = 0;
  while (length < first.length && others.every((other) => other[length] === first[length])) length++;
  // Of trips-2024-01 and trips-2024-02 `trips-2024-0` is the same.
  const shared = first.slice(0, length).replace(/[^A-Za-z0-9]+\d*$/, "");
  return /[A-Za-z]{3}/.test(shared) ? shared : undefined;
}

/** trips-2024.csv.gz becomes trips_2024, or trips_2024_2 where there is such a table: nothing is added to one unasked. */
export function nameFor(file: string, taken: string[]): string {
  const name = file.replace(ENDINGS, "").replace(/[^A-Za-z0-9_]+/g, "_").replace(/^_+|_+$/g, "");
  const first = /^[A-Za-z]/.test(name) ? name : `t_${name}`;
  let free = first;
  for (let n = 2; taken.includes(free); n++) free = `${first}_${n}`;
  return free;
}
