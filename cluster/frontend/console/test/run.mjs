// Runs the tests beside this file with Node's own runner.
import { build } from "esbuild";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const here = fileURLToPath(new URL(".", import.meta.url));
const out = mkdtempSync(join(tmpdir(), "gamay-console-"));
const tests = readdirSync(here).filter((name) => name.endsWith(".test.ts"));
// Modules of the console take for granted what this gives.
const browser = join(here, "browser.ts");
const made = { inject: [browser], bundle: true, platform: "node", format: "esm", outExtension: { ".js": ".mjs" }, jsx: "automatic", jsxImportSource: "preact" };
await build({ ...made, entryPoints: tests.map((name) => join(here, name)), outdir: out, loader: { ".css": "empty" } });
const run = spawnSync(process.execPath, ["--test", ...tests.map((name) => join(out, name.replace(/ts$/, "mjs")))], { stdio: "inherit" });
rmSync(out, { recursive: true });
process.exit(run.status ?? 1);
