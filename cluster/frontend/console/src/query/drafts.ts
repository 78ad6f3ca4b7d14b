/** The open queries. All tabs of the browser list the same ones, but what one tab shows is changed by no other. */
import { tablesOf } from "../editor/statements";
import { forget, keep, kept, keptUnder, whenKept } from "../ui/kept";
import { Store } from "../ui/store";
import { moveOutcome, outcomes, setOutcome } from "./state";

export interface Draft {
  id: string;
  number: number;
  sql: string;
}

/** Each is kept by itself: a list that is written whole would undo what another tab did. */
const KEPT = "draft.";
const SHOWN = "draft";

const found = (keptUnder(KEPT) as Draft[]).sort((a, b) => a.number - b.number);
export const drafts = new Store<readonly Draft[]>(found.length > 0 ? found : [newDraft([], "")]);
export const current = new Store(drafts.get()[0]!.id);

// A tab comes back to what it showed; a new one begins with what was seen last.
const last = [kept(SHOWN, "sessionStorage"), kept(SHOWN)].find((id) => drafts.get().some((draft) => draft.id === id));
showDraft((last as string | undefined) ?? current.get());

export function showDraft(id: string): void {
  keep(SHOWN, id);
  keep(SHOWN, id, "sessionStorage");
  current.set(id);
}

export function currentDraft(): Draft {
  return drafts.get().find((draft) => draft.id === current.get()) ?? drafts.get()[0]!;
}

function newDraft(others: readonly Draft[], sql: string): Draft {
  const number = Math.max(0, ...others.map((draft) => draft.number)) + 1;
  return { id: crypto.randomUUID?.() ?? `${Date.now()}`, number, sql };
}

function add(sql: string): Draft {
  const draft = newDraft(drafts.get(), sql);
  keep(KEPT + draft.id, draft);
  drafts.set([...drafts.get(), draft]);
  return draft;
}

export function openDraft(sql = ""): void {
  const all = drafts.get();
  const same = all.find((draft) => sql !== "" && draft.sql === sql);
  if (same) return showDraft(same.id);
  const empty = all.find((draft) => draft.sql.trim() === "" && !outcomes.get().has(draft.id));
  if (empty) changeDraft(empty.id, sql);
  showDraft((empty ?? add(sql)).id);
}

export function changeDraft(id: string, sql: string): void {
  const draft = drafts.get().find((one) => one.id === id);
  if (!draft || draft.sql === sql) return;
  keep(KEPT + id, { ...draft, sql });
  drafts.set(drafts.get().map((one) => (one === draft ? { ...draft, sql } : one)));
}

export function closeDraft(id: string): void {
  const all = drafts.get();
  const at = all.findIndex((draft) => draft.id === id);
  const outcome = outcomes.get().get(id);
  if (outcome?.state === "running") outcome.cancel();
  const left = all.filter((draft) => draft.id !== id);
  const rest = left.length > 0 ? left : [newDraft([], "")];
  forget(KEPT + id);
  drafts.set(rest);
  setOutcome(id, undefined);
  if (current.get() === id) showDraft(rest[Math.min(at, rest.length - 1)]!.id);
}

whenKept((name, value) => {
  if (!name.startsWith(KEPT)) return;
  const id = name.slice(KEPT.length);
  const theirs = value as Draft | null;
  const shown = currentDraft();
  if (theirs === null) {
    // Closed elsewhere, it stays here as long as it is seen.
    if (id !== shown.id) drafts.set(drafts.get().filter((draft) => draft.id !== id));
    return;
  }
  if (id === shown.id && theirs.sql !== shown.sql) {
    // The other tab goes on with this draft, and this tab with a copy of what it shows.
    const copy = add(shown.sql);
    moveOutcome(id, copy.id);
    showDraft(copy.id);
  }
  const isKnown = drafts.get().some((draft) => draft.id === id);
  drafts.set(isKnown ? drafts.get().map((draft) => (draft.id === id ? theirs : draft)) : [...drafts.get(), theirs]);
});

/** What a tab is called: the tables that its query reads. */
export function titleOf(draft: Draft): string {
  const tables = [...new Set(tablesOf(draft.sql).values())];
  if (tables.length === 0) return `Query ${draft.number}`;
  return tables.length > 2 ? `${tables[0]} + ${tables.length - 1}` : tables.join(", ");
}
