/** The files that are being loaded. They go on while other pages are seen, one after another: a load uses the whole node. */
import { call, messageOf } from "../data/http";
import { ingest, inferSchema, joinSchemas, loaded, nameFor, notesOf, sameColumns, sharedName, Stopped, tableConfig, type Hints, type Loaded, type Schema, type Sending } from "../data/ingest";
import { write } from "../data/json";
import { loadNames, names } from "../data/names";
import { Store } from "../ui/store";

export type State =
  /** Its columns are to be looked at. */
  | { at: "new" }
  /** A person decides. */
  | { at: "ready" }
  | { at: "waiting" }
  | { at: "looking" | "loading"; share: number; stop: () => void }
  | { at: "done"; rows: Loaded; ms: number }
  /** Nothing of it is in the table. */
  | { at: "failed"; why: string; then: "look" | "load" };

export interface Entry {
  id: number;
  file: File;
  table: string;
  /** Whether a person, or the page that led here, chose the table. */
  named: boolean;
  timeColumn: string;
  sortColumn: string;
  hints: Hints;
  notes: string[];
  schema: Schema | undefined;
  state: State;
}

export const queue = new Store<readonly Entry[]>([]);

let last = 0;

export function change(id: number, what: Partial<Entry>): void {
  queue.set(queue.get().map((entry) => (entry.id === id ? { ...entry, ...what } : entry)));
}

/** Adds files: to the table that is given at once, else to be looked at first. */
export function add(files: readonly File[], given: string): void {
  const entries = files.map((file): Entry => ({
    id: ++last, file, table: given, named: given !== "", timeColumn: "", sortColumn: "", hints: {}, notes: [], schema: undefined, state: { at: given ? "waiting" : "new" },
  }));
  queue.set([...queue.get(), ...entries]);
  void work();
}

export function remove(id: number): void {
  const entry = queue.get().find((other) => other.id === id);
  if (entry && "stop" in entry.state) entry.state.stop();
  queue.set(queue.get().filter((other) => other.id !== id));
}

/** Looks at a file again, for its schema depends on how it is read, and on the time column's format. */
export function lookAgain(id: number, what: Partial<Pick<Entry, "timeColumn" | "hints">>): void {
  change(id, { ...what, notes: [], state: { at: "new" } });
  void work();
}

export function again(entry: Entry): void {
  const { state } = entry;
  if (state.at === "failed") change(entry.id, { state: { at: state.then === "look" ? "new" : "waiting" } });
  void work();
}

export function loadAll(): void {
  queue.set(queue.get().map((entry) => (entry.state.at === "ready" ? { ...entry, state: { at: "waiting" } } : entry)));
  void work();
}

/** Files for the same table as this one that wait with it or before it. */
export function together(entry: Entry): Entry[] {
  return queue.get().filter((other) => other.table === entry.table && other.schema && (other.state.at === "ready" || other.state.at === "waiting" || other.id === entry.id));
}

export function isBusy(): boolean {
  return queue.get().some(({ state }) => state.at === "looking" || state.at === "loading" || state.at === "waiting");
}

// The work of a page that is closed is lost.
addEventListener("beforeunload", (event) => isBusy() && event.preventDefault());

const STOPPED_LATE = "Stopped. If its rows were becoming visible at that very moment, they are in the table; loading the file again replaces them.";

let working = false;

async function work(): Promise<void> {
  if (working) return;
  working = true;
  for (;;) {
    const next = queue.get().find(({ state }) => state.at === "new") ?? queue.get().find(({ state }) => state.at === "waiting");
    if (!next) break;
    await (next.state.at === "new" ? look(next) : load(next));
  }
  working = false;
}

/** Shows how far a file is, and lets it be stopped. */
async function follow(entry: Entry, at: "looking" | "loading", start: (onProgress: (share: number) => void) => Sending) {
  const sending = start((share) => change(entry.id, { state: { at, share, stop } }));
  const stop = () => sending.stop();
  change(entry.id, { state: { at, share: 0, stop } });
  return sending.done;
}

async function look(entry: Entry): Promise<void> {
  try {
    if (names.get().tables.length === 0) await loadNames();
    const schema = (await follow(entry, "looking", (onProgress) => inferSchema(entry.table || "t", entry.file, entry.timeColumn, entry.hints, onProgress))) as Schema;
    const notes = notesOf(schema);
    delete schema["notes"];
    change(entry.id, { schema, notes, state: { at: "ready" } });
    if (!entry.named) propose(entry.id, schema);
  } catch (error) {
    change(entry.id, { state: { at: "failed", why: messageOf(error), then: "look" } });
  }
}

/** A table's name after its file; files of the same columns whose names begin alike are parts of one table. */
function propose(id: number, schema: Schema): void {
  const entry = queue.get().find((other) => other.id === id);
  if (!entry) return;
  const others = queue.get().filter((other) => other.id !== id && other.schema && other.state.at === "ready");
  const parts = others.filter((other) => sameColumns(other.schema!, schema) && sharedName([other.file.name, entry.file.name]));
  const known = names.get().tables.map(({ name }) => name);
  const taken = [...known, ...others.filter((other) => !parts.includes(other)).map(({ table }) => table)];
  const chosen = parts.find((part) => part.named)?.table;
  const stem = sharedName([...parts, entry].map(({ file }) => file.name)) ?? entry.file.name;
  const table = chosen ?? nameFor(parts.length > 0 ? stem : entry.file.name, taken);
  [entry, ...(chosen ? [] : parts)].forEach((part) => change(part.id, { table }));
}

async function load(entry: Entry): Promise<void> {
  const started = performance.now();
  const { table, timeColumn, sortColumn } = entry;
  let made = false;
  try {
    await loadNames();
    if (entry.schema && !names.get().tables.some(({ name }) => name === table)) {
      const schema = joinSchemas(together(entry).map((part) => part.schema!));
      await call("POST", "/tableConfigs", write({ schema: { ...schema, schemaName: table }, offline: tableConfig(table, timeColumn, sortColumn) }));
      made = true;
    }
    const answer = await follow(entry, "loading", (onProgress) => ingest(table, entry.file, entry.hints, onProgress));
    change(entry.id, { notes: notesOf(answer), state: { at: "done", rows: loaded(answer), ms: performance.now() - started } });
  } catch (error) {
    // A table that could not be filled is taken back, so that the next try begins anew.
    if (made) await call("DELETE", `/tableConfigs/${encodeURIComponent(table)}`).catch(() => undefined);
    const late = error instanceof Stopped && error.arrived && !made;
    change(entry.id, { state: { at: "failed", why: late ? STOPPED_LATE : messageOf(error), then: "load" } });
  }
  void loadNames();
}
