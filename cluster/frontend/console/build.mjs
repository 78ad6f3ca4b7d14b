// Builds the console into dist/: files with a digest in their names, each packed with gzip, which ../api/build.rs embeds.
import { build } from "esbuild";
import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";

const here = fileURLToPath(new URL(".", import.meta.url));
export const dist = join(here, "dist");

/** The most that a first visit may load, packed. */
const INITIAL_JS_BYTES = 200_000;

export async function bundle({ minify = true } = {}) {
  const made = await build({
    absWorkingDir: here,
    entryPoints: { console: "src/main.tsx" },
    bundle: true,
    splitting: true,
    format: "esm",
    target: "es2022",
    jsx: "automatic",
    jsxImportSource: "preact",
    minify,
    metafile: true,
    legalComments: "none",
    outdir: "dist",
    entryNames: "[name]-[hash]",
    chunkNames: "[name]-[hash]",
    assetNames: "[name]-[hash]",
    publicPath: "/console",
    write: false,
  });
  const entry = Object.entries(made.metafile.outputs).find(([, output]) => output.entryPoint === "src/main.tsx");
  const [script] = entry;
  const outputs = made.outputFiles.map((file) => ({ name: basename(file.path), bytes: Buffer.from(file.contents) }));
  const files = new Map(outputs.filter(({ name }) => name.endsWith(".js")).map(({ name, bytes }) => [name, bytes]));
  const style = styles(outputs.filter(({ name }) => name.endsWith(".css")));
  const page = readFileSync(join(here, "index.html"), "utf8")
    .replace("SCRIPT", `/console/${basename(script)}`)
    .replace("STYLE", `/console/${style.name}`);
  files.set(style.name, style.bytes);
  files.set("index.html", Buffer.from(page));
  files.set("licences.txt", Buffer.from(licences(Object.keys(made.metafile.inputs))));
  return { files, initial: initialScripts(made.metafile, script) };
}

/** One sheet of all, the common one first: nobody links the sheets of parts that are fetched later. */
function styles(sheets) {
  const isCommon = ({ name }) => Number(name.startsWith("console-"));
  const bytes = Buffer.concat(sheets.sort((a, b) => isCommon(b) - isCommon(a)).map((sheet) => sheet.bytes));
  return { name: `console-${createHash("sha256").update(bytes).digest("hex").slice(0, 8)}.css`, bytes };
}

/** The licences of all packages that are in the console. */
function licences(inputs) {
  const names = inputs.flatMap((path) => /node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? []);
  const text = (name) => {
    const folder = join(here, "node_modules", name);
    const file = readdirSync(folder).find((entry) => /^licen[cs]e/i.test(entry));
    if (!file) throw new Error(`${name} has no licence file`);
    return `${name}\n\n${readFileSync(join(folder, file), "utf8").trim()}\n`;
  };
  return [...new Set(names)].sort().map(text).join(`\n${"-".repeat(80)}\n\n`);
}

/** The entry and all that it imports at once. */
function initialScripts(metafile, entry) {
  const names = new Set();
  const visit = (path) => {
    if (names.has(basename(path))) return;
    names.add(basename(path));
    metafile.outputs[path].imports.filter((i) => i.kind === "import-statement").forEach((i) => visit(i.path));
  };
  visit(entry);
  return names;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const { files, initial } = await bundle();
  mkdirSync(dist, { recursive: true });
  readdirSync(dist).filter((name) => name !== ".gitignore").forEach((name) => rmSync(join(dist, name)));
  let first = 0;
  for (const [name, bytes] of files) {
    const packed = gzipSync(bytes, { level: 9 });
    writeFileSync(join(dist, `${name}.gz`), packed);
    if (initial.has(name)) first += packed.length;
  }
  console.log(`console: ${files.size} files; ${Math.round(first / 1000)} KB of scripts on the first visit`);
  if (first > INITIAL_JS_BYTES) {
    console.error(`console: a first visit loads ${first} bytes of scripts, more than ${INITIAL_JS_BYTES}`);
    process.exit(1);
  }
}
