import assert from "node:assert/strict";
import test from "node:test";
import { parse, write } from "../src/data/json";
import { csv, json, tsv } from "../src/data/rows_text";

test("whole numbers keep all digits", () => {
  const text = '{"a": [9007199254740993, -9223372036854775808, 12, 0.1234567890123456789, 1e21], "b": "#9007199254740993 \\" 9007199254740993", "c": 1234567890123456}';
  const value = parse(text) as { a: unknown[]; b: string; c: number };
  assert.deepEqual(value.a, [9007199254740993n, -9223372036854775808n, 12, 0.12345678901234568, 1e21]);
  assert.equal(value.b, '#9007199254740993 " 9007199254740993');
  assert.equal(value.c, 1234567890123456);
  assert.deepEqual(parse(write(value as never)), value);
});

test("text that is not JSON is refused with its place", () => {
  assert.throws(() => parse('{"a": }'), SyntaxError);
});

test("rows are saved as they are", () => {
  const columns = [{ name: "id", type: "LONG" }, { name: 'a "b"', type: "STRING" }, { name: "tags", type: "STRING_ARRAY" }];
  const rows = [[9007199254740993n, 'x,"y"\n', ["a", "b"]], [null, "", []]];
  assert.equal(csv(columns, rows), 'id,"a ""b""",tags\r\n9007199254740993,"x,""y""\n","[""a"", ""b""]"\r\n,"",[]\r\n');
  assert.equal(tsv(rows), '9007199254740993\t"x,""y""\n"\t"[""a"", ""b""]"\n\t\t[]');
  const back = parse(json(columns, rows));
  assert.deepEqual(back, [{ id: 9007199254740993n, 'a "b"': 'x,"y"\n', tags: ["a", "b"] }, { id: null, 'a "b"': "", tags: [] }]);
});

test("text that looks like a formula stays text in a spreadsheet", () => {
  const columns = [{ name: "=a", type: "STRING" }, { name: "n", type: "BIG_DECIMAL" }];
  for (const text of ["=1+1", "+49 30", "-2+3", "@home", "-2"]) {
    assert.equal(csv(columns, [[text, "-1.5"]]), `'=a,n\r\n'${text},-1.5\r\n`);
    assert.equal(tsv([[text, "-1.5", -2]], columns), `'${text}\t-1.5\t-2`);
  }
});
