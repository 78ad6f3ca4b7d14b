import assert from "node:assert/strict";
import test from "node:test";
import { summarize } from "../src/query/summarize";

test("a column's values are told from its rows", () => {
  const columns = [{ name: "wide", type: "LONG" }, { name: "who", type: "STRING" }, { name: "at", type: "TIMESTAMP" }, { name: "x", type: "DOUBLE" }];
  const rows = [
    [9007199254740993n, "b", "2024-01-01 00:00:00.0", 0.5],
    [9007199254740992n, "a", "2024-01-02 00:00:00.0", "NaN"],
    [9007199254740992n, "b", "2024-01-03 12:00:00.0", 0.5],
    [null, "", null, null],
  ];
  const [wide, who, at, x] = summarize(columns, rows);
  // Neighbours beyond 2^53 stay two values, though no picture can tell them apart.
  assert.deepEqual([wide!.least, wide!.greatest, wide!.distinct, wide!.nulls, wide!.parts], ["9007199254740992", "9007199254740993", 2, 1, []]);
  assert.deepEqual(who!.often, [{ text: "b", rows: 2 }, { text: "a", rows: 1 }, { text: "", rows: 1 }]);
  assert.deepEqual([at!.least, at!.greatest, at!.parts.reduce((a, b) => a + b)], ["2024-01-01", "2024-01-03 12:00", 3]);
  assert.deepEqual([x!.least, x!.greatest, x!.distinct], ["0.5", "0.5", 2]);
  assert.deepEqual(summarize([{ name: "n", type: "INT" }], [[1], [2], [2], [5]])[0]!.parts, [1, 2, 0, 0, 1]);
  assert.equal(summarize(columns, [])[0]!.distinct, 0);
});
