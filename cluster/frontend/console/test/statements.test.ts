import assert from "node:assert/strict";
import test from "node:test";
import { cutAtRow, problem } from "../src/data/query";
import { limited, statementAt, tablesOf } from "../src/editor/statements";
import { placeIn } from "../src/query/state";

const at = (sql: string): string => {
  const span = statementAt(sql.replace("|", ""), sql.indexOf("|"));
  return span ? sql.replace("|", "").slice(span.from, span.to) : "";
};

test("the statement at the cursor is sent with its SETs", () => {
  assert.equal(at("SELECT 1; SELECT| 2; SELECT 3"), "SELECT 2");
  assert.equal(at("SELECT 1|; SELECT 2"), "SELECT 1");
  assert.equal(at("SELECT 1;|"), "SELECT 1");
  assert.equal(at("SET a = 1; SET b = 2;\nSELECT ';' -- ;\n, 2|"), "SET a = 1; SET b = 2;\nSELECT ';' -- ;\n, 2");
  assert.equal(at("SET a| = 1; SELECT 1; SELECT 2"), "SET a = 1; SELECT 1");
  assert.equal(at("  -- nothing|\n"), "");
});

test("only a query without a limit gets one", () => {
  for (const sql of ["SELECT a FROM t LIMIT 5", "SET x = 1; EXPLAIN PLAN FOR SELECT 1", "select a from t fetch first 3 rows only", "SHOW TABLES"]) {
    assert.equal(limited(sql).added, false, sql);
  }
  for (const sql of ["SELECT 'limit 5' FROM t -- limit 5", "WITH q AS (SELECT 1 LIMIT 1) SELECT * FROM q", "SET x = 1; SELECT 1"]) {
    assert.match(limited(sql).sql, /\nLIMIT 10000$/, sql);
  }
  assert.equal(limited("SET x = 1; SELECT 1; ; -- all").sql, "SET x = 1; SELECT 1\nLIMIT 10000; ; -- all");
  assert.equal(limited("SELECT 1 LIMIT 1;").added, false);
});

test("tables go by their aliases", () => {
  const sql = 'SELECT * FROM flights f JOIN "my table" AS m ON f.a = m.b, planes WHERE x IN (SELECT a, b FROM db.other o)';
  assert.deepEqual([...tablesOf(sql)], [["f", "flights"], ["m", "my table"], ["planes", "planes"], ["o", "db.other"]]);
  assert.deepEqual([...tablesOf("SELECT a, b FROM t GROUP BY a, b")], [["t", "t"]]);
});

test("a message's place is found in the text", () => {
  const found = problem("SQLParsingError: expected: ), found: FROM at line 2, column 3", 150);
  assert.deepEqual(found, { message: "expected: ), found: FROM", code: 150, line: 2, column: 3 });
  assert.equal("SELECT\n  x".slice(placeIn("SELECT\n  x", 2, 3)), "x");
});

test("an answer that was cut off ends with its last whole row", () => {
  const whole = '{"resultTable":{"dataSchema":{},"rows":[[1,"a],[b",["x"]],[2,"c],[d",["y","z"]],[3,"e';
  const rows = (text: string) => JSON.parse(cutAtRow(text)).resultTable.rows;
  assert.deepEqual(rows(whole), [[1, "a],[b", ["x"]], [2, "c],[d", ["y", "z"]]]);
  assert.deepEqual(rows(whole.slice(0, whole.indexOf('"z"'))), [[1, "a],[b", ["x"]]]);
  assert.throws(() => cutAtRow('{"resultTable":{"rows":[["aaa'), /single row/);
});
