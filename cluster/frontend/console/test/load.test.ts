import assert from "node:assert/strict";
import test from "node:test";
import { hintsIn, joinSchemas, nameFor, readingOf, sameColumns, sharedName, withTitles } from "../src/data/ingest";

test("a file's table has its name, and never that of another table", () => {
  assert.equal(nameFor("trips-2024.csv.gz", []), "trips_2024");
  assert.equal(nameFor("2024.parquet", []), "t_2024");
  assert.equal(nameFor("flights.parquet", ["flights", "flights_2"]), "flights_3");
});

test("parts of one table share what their names begin with", () => {
  assert.equal(sharedName(["trips-2024-01.csv", "trips-2024-02.csv"]), "trips-2024");
  assert.equal(sharedName(["part1.parquet", "part2.parquet"]), "part");
  assert.equal(sharedName(["trips-2023.csv", "trips-2024.csv"]), "trips");
  assert.equal(sharedName(["customers.csv", "products.csv"]), undefined);
  assert.equal(sharedName(["jan.csv", "jun.csv"]), undefined);
});

test("what a message asks for is said in a field", () => {
  const message = "say which one does: --delimiter ; or --delimiter ,; see --time-formats";
  assert.deepEqual(hintsIn(message), ["--delimiter"]);
  assert.equal(withTitles(message), "say which one does: “Delimiter” ; or “Delimiter” ,; see --time-formats");
  assert.deepEqual(hintsIn("not a number"), []);
  assert.deepEqual(readingOf({ "--delimiter": ";", "--encoding": "", "--time-format": "x" }), { batchConfigMapStr: '{"recordReader.prop.delimiter":";"}' });
  assert.deepEqual(readingOf({}), {});
});

test("a table of several files takes the values of each", () => {
  const schema = (...types: string[]) => ({
    schemaName: "t",
    dimensionFieldSpecs: types.map((dataType, i) => ({ name: `c${i}`, dataType })),
    dateTimeFieldSpecs: [{ name: "at", dataType: "TIMESTAMP", format: "1:MILLISECONDS:TIMESTAMP" }],
  });
  const joined = joinSchemas([schema("INT", "INT", "LONG", "STRING"), schema("LONG", "DOUBLE", "DOUBLE", "INT"), schema("INT", "INT", "INT", "INT")]);
  assert.deepEqual(joined, schema("LONG", "DOUBLE", "BIG_DECIMAL", "STRING"));
  assert.ok(sameColumns(schema("INT"), schema("STRING")));
  assert.ok(!sameColumns(schema("INT"), schema("INT", "INT")));
});
