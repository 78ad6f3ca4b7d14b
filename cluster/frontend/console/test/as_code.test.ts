import assert from "node:assert/strict";
import test from "node:test";
import { codeOf } from "../src/query/as_code";

test("the command line takes a query as it is written", () => {
  const command = (sql: string, broker?: string) => codeOf("shell", sql, "timeoutMs=30000;enableNullHandling=true", "http://127.0.0.1:9000", broker);
  assert.equal(command("SELECT 'a'"), `gamay sql --option timeoutMs=30000 --option enableNullHandling=true 'SELECT '\\''a'\\'''`);
  assert.equal(command("-- all\nSELECT 1", "127.0.0.1:8100"), "gamay sql --broker http://127.0.0.1:8100 --option timeoutMs=30000 --option enableNullHandling=true -- '-- all\nSELECT 1'");
});
