import { CompletionContext } from "@codemirror/autocomplete";
import { EditorState } from "@codemirror/state";
import assert from "node:assert/strict";
import test from "node:test";
import { names } from "../src/data/names";
import { complete } from "../src/editor/complete";

names.set({
  tables: [{ name: "flights", system: false, rows: 1, columns: [{ name: "carrier", type: "STRING" }, { name: "dest", type: "STRING" }] }],
  functions: [],
  state: "loaded",
});

const labels = (sql: string, explicit = false) => {
  const state = EditorState.create({ doc: sql.replace("|", "") });
  return complete(new CompletionContext(state, sql.indexOf("|"), explicit))?.options.map(({ label }) => label);
};

test("a word that is complete needs no list", () => {
  assert.ok(labels("SELECT carr| FROM flights")?.includes("carrier"));
  assert.equal(labels("SELECT carrier| FROM flights"), undefined);
  assert.equal(labels("SELECT f.DEST| FROM flights f"), undefined);
  assert.equal(labels("select| "), undefined);
  assert.ok(labels("SELECT carrier| FROM flights", true)?.includes("carrier"));
});

test("a list closes with the last letter of a name", () => {
  const state = EditorState.create({ doc: "SELECT carr" });
  const validFor = complete(new CompletionContext(state, 11, false))?.validFor as (text: string) => boolean;
  assert.deepEqual(["carrie", "carrier", "carrier_", "carr "].map(validFor), [true, false, true, false]);
});
