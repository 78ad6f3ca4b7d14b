import assert from "node:assert/strict";
import test from "node:test";
import { changeDraft, current, currentDraft, drafts, openDraft } from "../src/query/drafts";

/** What another tab of the browser writes. */
function elsewhere(draft: { id: string; number: number; sql: string }) {
  const [key, newValue] = [`gamay.draft.${draft.id}`, JSON.stringify(draft)];
  localStorage.setItem(key, newValue);
  dispatchEvent(Object.assign(new Event("storage"), { key, newValue }));
}

const kept = () => Object.keys(localStorage).filter((key) => key.startsWith("gamay.draft.")).map((key) => JSON.parse(localStorage.getItem(key)!).sql);

test("tabs of the browser leave each other's queries alone", () => {
  const { id } = currentDraft();
  changeDraft(id, "SELECT 1");
  elsewhere({ id: "other", number: 2, sql: "SELECT 2" });
  changeDraft(id, "SELECT 11");
  assert.deepEqual(drafts.get().map(({ sql }) => sql), ["SELECT 11", "SELECT 2"]);
  assert.deepEqual(kept(), ["SELECT 11", "SELECT 2"]);
  // The same draft in both: this tab keeps what it shows.
  elsewhere({ id, number: 1, sql: "SELECT 3" });
  assert.equal(currentDraft().sql, "SELECT 11");
  assert.deepEqual(kept().sort(), ["SELECT 11", "SELECT 2", "SELECT 3"]);
  // What is not shown follows.
  elsewhere({ id, number: 1, sql: "SELECT 33" });
  openDraft("SELECT 33");
  assert.equal(current.get(), id);
});
