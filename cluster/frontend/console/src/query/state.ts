/** What the open queries answered, and what was asked before. */
import { limited, statementAt } from "../editor/statements";
import { messageOf } from "../data/http";
import { ask, QueryError, type Answer, type Options, type Problem } from "../data/query";
import { Store } from "../ui/store";

export type Outcome =
  | { state: "running"; sql: string; since: number; cancel: () => void }
  | { state: "answered"; sql: string; answer: Answer; limitAdded: boolean; traced: boolean }
  | { state: "failed"; sql: string; problem: Problem; offset: number };

export interface Asked {
  sql: string;
  at: number;
  ms: number;
  /** Rows, or what went wrong. */
  result: number | string;
}

/** By the drafts' ids. */
export const outcomes = new Store<ReadonlyMap<string, Outcome>>(new Map());
export const asked = new Store<Asked[]>([], "history");
export const options = new Store<Options>({ timeoutSeconds: 30, nullHandling: true, singleStage: false }, "options");

const HISTORY_MAX = 200;

/** Runs what is selected, or the statement at the cursor. */
export async function run(id: string, doc: string, selection: { from: number; to: number }, trace: boolean): Promise<void> {
  const span = selection.from < selection.to ? selection : statementAt(doc, selection.from);
  if (!span || doc.slice(span.from, span.to).trim() === "") return;
  const before = outcomes.get().get(id);
  if (before?.state === "running") before.cancel();
  const sql = doc.slice(span.from, span.to);
  const sent = limited(sql);
  const started = Date.now();
  const { answer, cancel } = ask(sent.sql, options.get(), trace);
  const running: Outcome = { state: "running", sql, since: started, cancel };
  setOutcome(id, running);
  const finish = (outcome: Outcome, result: number | string) => {
    note({ sql, at: started, ms: Date.now() - started, result });
    // A newer run of the same tab has taken its place.
    const at = [...outcomes.get()].find(([, one]) => one === running);
    if (at) setOutcome(at[0], outcome);
  };
  try {
    const got = await answer;
    finish({ state: "answered", sql, answer: got, limitAdded: sent.added, traced: trace }, got.rows.length);
  } catch (error) {
    const problem = error instanceof QueryError ? error.problem : { message: messageOf(error), code: undefined, line: undefined, column: undefined };
    finish({ state: "failed", sql, problem, offset: span.from }, problem.message);
  }
}

export function setOutcome(id: string, outcome: Outcome | undefined): void {
  const all = new Map(outcomes.get());
  if (outcome) all.set(id, outcome);
  else all.delete(id);
  outcomes.set(all);
}

export function moveOutcome(from: string, to: string): void {
  setOutcome(to, outcomes.get().get(from));
  setOutcome(from, undefined);
}

function note(entry: Asked): void {
  const others = asked.get().filter((other) => other.sql !== entry.sql);
  asked.set([entry, ...others].slice(0, HISTORY_MAX));
}

/** The place of a line and column in a text. */
export function placeIn(text: string, line: number, column: number): number {
  let from = 0;
  for (let n = 1; n < line; n++) {
    const end = text.indexOf("\n", from);
    if (end < 0) break;
    from = end + 1;
  }
  return Math.min(text.length, from + column - 1);
}
