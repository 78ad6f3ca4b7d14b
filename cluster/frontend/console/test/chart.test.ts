import assert from "node:assert/strict";
import test from "node:test";
import { bytes, duration, time } from "../src/data/format";
import { choose, lines } from "../src/query/choose_chart";
import { order } from "../src/ui/sort";

const column = (name: string, type: string) => ({ name, type });

test("times make lines, texts make bars, numbers alone make nothing", () => {
  const day = column("day", "TIMESTAMP");
  const [name, n] = [column("name", "STRING"), column("n", "LONG")];
  assert.deepEqual(choose([day, n], [["2024-01-01 00:00:00.0", 1]]), { kind: "lines", x: 0, values: [1], split: undefined });
  assert.deepEqual(choose([n, name], [[1, "a"]]), { kind: "bars", x: 1, values: [0], split: undefined });
  assert.deepEqual(choose([column("d", "STRING"), name, n], [["2024-01-01", "a", 1]]), { kind: "lines", x: 0, values: [2], split: 1 });
  assert.equal(choose([n], [[1]]), undefined);
  assert.equal(choose([name], [["a"]]), undefined);
});

test("each value of the other column is a line over the same times", () => {
  const columns = [column("at", "TIMESTAMP"), column("who", "STRING"), column("n", "LONG")];
  const rows = [["2024-01-02 00:00:00.0", "b", 5], ["2024-01-01 00:00:00.0", "a", 1], ["2024-01-02 00:00:00.0", "a", 2]];
  const drawn = lines(columns, rows, { kind: "lines", x: 0, values: [2], split: 1 });
  assert.deepEqual(drawn.x, [Date.UTC(2024, 0, 1), Date.UTC(2024, 0, 2)]);
  assert.deepEqual(drawn.series, [{ name: "b", values: [null, 5] }, { name: "a", values: [1, 2] }]);
});

test("no row is left out of a line", () => {
  const [year, month, day, n] = [column("year", "INT"), column("month", "INT"), column("day", "INT"), column("n", "LONG")];
  const dates = (first: number, firsts: number, seconds: number) =>
    Array.from({ length: firsts * seconds }, (_, i) => [first + Math.floor(i / seconds), 1 + (i % seconds), 10]);
  // Few years: a line for each.
  const years = dates(2020, 3, 12);
  assert.deepEqual(choose([year, month, n], years), { kind: "lines", x: 1, values: [2], split: 0 });
  const apart = lines([year, month, n], years, { kind: "lines", x: 1, values: [2], split: 0 });
  assert.deepEqual([apart.series.map(({ name }) => name), apart.together], [["year 2020", "year 2021", "year 2022"], 1]);
  // Many days of many months: a point for each month.
  const days = dates(1, 12, 28);
  const choice = choose([month, day, n], days);
  assert.deepEqual(choice, { kind: "lines", x: 0, values: [2], split: undefined });
  const drawn = lines([month, day, n], days, choice!);
  assert.deepEqual(drawn.series, [{ name: "n", values: Array(12).fill(280) }]);
  assert.equal(drawn.together, 28);
});

test("rows are sorted by value, nulls last", () => {
  const wide = [[9007199254740993n], [null], [9007199254740992n], [-1]];
  const sorted = (descending: boolean) => order(wide, [column("a", "LONG")], { column: 0, descending }).map((row) => row[0]);
  assert.deepEqual(sorted(false), [-1, 9007199254740992n, 9007199254740993n, null]);
  assert.deepEqual(sorted(true), [9007199254740993n, 9007199254740992n, -1, null]);
});

test("figures as people read them", () => {
  assert.deepEqual([0, 999, 1000, 6_854_976, 403_372_160].map(bytes), ["0 B", "999 B", "1.0 KB", "6.9 MB", "403 MB"]);
  assert.deepEqual([0.04, 9.96, 369, 2500, 61_000, 7_260_000].map(duration), ["40 µs", "10.0 ms", "369 ms", "2.5 s", "61.0 s", "2 h 1 min"]);
  assert.deepEqual([Date.UTC(2024, 0, 1), Date.UTC(2024, 0, 1, 10, 5), 1.5].map(time), ["2024-01-01", "2024-01-01 10:05", "1970-01-01 00:00:00.001"]);
});

test("averages that share a point are not added up", () => {
  for (const [name, expected] of [["avg(delay)", 15], ["meanDelay", 15], ["minutes", 30]] as const) {
    const drawn = lines([column("month", "INT"), column(name, "DOUBLE")], [[1, 10], [1, 20]], { kind: "lines", x: 0, values: [1], split: undefined });
    assert.deepEqual(drawn.series[0]!.values, [expected]);
  }
});
