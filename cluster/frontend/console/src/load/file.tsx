import { useEffect, useState } from "preact/hooks";
import { bytes, counted, duration } from "../data/format";
import { HINTS, hintsIn, withTitles, type Hint, type Schema } from "../data/ingest";
import { names } from "../data/names";
import { fieldsOf } from "../data/node";
import { tableInSql } from "../query/schema_tree";
import { Icon } from "../ui/icons";
import { link } from "../ui/route";
import { again, change, lookAgain, remove, together, type Entry } from "./queue";

/** One file: where it goes, how far it is, what became of it. */
export function FileCard({ entry, alone }: { entry: Entry; alone: boolean }) {
  const { id, file, state, table } = entry;
  const [open, setOpen] = useState<boolean>();
  const { tables } = names.use();
  const exists = tables.some((known) => known.name === table);
  const first = together(entry)[0];
  const isPart = !exists && first !== undefined && first.id !== id;
  // What was chosen can be chosen otherwise after it failed.
  const isOpen = state.at === "ready" || state.at === "failed";
  const shown = open ?? ((alone || state.at === "failed") && !exists);
  const busy = state.at === "looking" || state.at === "loading";
  return (
    <li class={`card file ${state.at}`} aria-label={file.name}>
      <header>
        <Icon name={state.at === "done" ? "check" : state.at === "failed" ? "warning" : "file"} size={20} />
        <div class="grow file-name"><strong title={file.name}>{file.name}</strong><span class="muted">{bytes(file.size)}</span></div>
        {isOpen && entry.schema && (
          <label class="file-table">
            <span class="muted">into</span>
            <input
              class="field" aria-label={`Table for ${file.name}`} required pattern="[A-Za-z_][A-Za-z0-9_]*" title="Letters, digits and _" value={table}
              onInput={(event) => change(id, { table: event.currentTarget.value, named: true })}
            />
          </label>
        )}
        {state.at === "failed" && <button type="button" class="button" onClick={() => again(entry)}>Try again</button>}
        {busy
          ? <button type="button" class="button" onClick={state.stop}>Stop</button>
          : <button type="button" class="button quiet icon" aria-label={`Take ${file.name} off the list`} title="Take off the list" onClick={() => remove(id)}><Icon name="close" size={16} /></button>}
      </header>
      {busy && <Progress what={state.at === "looking" ? "Looking at every row for its columns' types" : `Loading into ${table}`} share={state.share} />}
      {(state.at === "new" || state.at === "waiting") && <p class="muted" role="status">Waits for its turn</p>}
      {state.at === "failed" && <pre class="file-error" role="alert">{withTitles(state.why)}</pre>}
      {entry.notes.map((note) => <p key={note} class="muted" role="note">{withTitles(note)}</p>)}
      {isOpen && <HintFields entry={entry} />}
      {state.at === "done" && (
        <>
          <p role="status">{counted(state.rows.rows, "row is", "rows are")} in {table}<span class="muted"> · {bytes(state.rows.bytes)} on disk · {duration(state.ms)}</span></p>
          <div class="load-buttons">
            <a class="button" href={`#/query?sql=${encodeURIComponent(`SELECT *\nFROM ${tableInSql(table)}\nLIMIT 100`)}`}>Look at the rows</a>
            <a class="button quiet" href={link("tables", table)}>The table</a>
          </div>
        </>
      )}
      {isOpen && entry.schema && (
        <>
          <p class="muted">
            {exists ? `The table ${table} exists; the rows are added to it.` : isPart ? `To the same new table as ${first.file.name}.` : "A new table."}
            {" "}<button type="button" class="link" aria-expanded={shown} onClick={() => setOpen(!shown)}>{shown ? "Hide" : "Show"} {counted(fieldsOf(entry.schema).length, "column")}</button>
          </p>
          {shown && (
            <>
              {!exists && !isPart && <TableFields entry={entry} schema={entry.schema} />}
              <Preview file={file} encoding={entry.hints["--encoding"]} />
              <Columns schema={entry.schema} fixed={exists} onChange={(schema) => change(id, { schema })} />
            </>
          )}
        </>
      )}
    </li>
  );
}

/** What the node asked for, and what it was told. */
function HintFields({ entry: { id, state, hints, notes } }: { entry: Entry }) {
  const asked = hintsIn([state.at === "failed" ? state.why : "", ...notes].join(" "));
  const shown = (Object.keys(HINTS) as Hint[]).filter((hint) => hints[hint] || asked.includes(hint));
  if (shown.length === 0) return null;
  const say = (hint: Hint, value: string) => lookAgain(id, { hints: { ...hints, [hint]: value } });
  return (
    <div class="load-fields">
      {shown.map((hint) => {
        const [{ title, example }, value] = [HINTS[hint], hints[hint] ?? ""];
        return (
          <label key={hint}>{title}
            {example
              ? <input class="field" value={value} placeholder={`for example ${example}`} onChange={(event) => say(hint, event.currentTarget.value.trim())} />
              : <select class="field" value={value} onChange={(event) => say(hint, event.currentTarget.value)}><option value="">no</option><option value="true">yes</option></select>}
          </label>
        );
      })}
    </div>
  );
}

/** What a table gets once, when it is made. */
function TableFields({ entry, schema }: { entry: Entry; schema: Schema }) {
  const fields = fieldsOf(schema).filter((field) => !field.many);
  return (
    <div class="load-fields">
      <label>Time column
        <select class="field" value={entry.timeColumn} onChange={(event) => lookAgain(entry.id, { timeColumn: event.currentTarget.value, hints: { ...entry.hints, "--time-format": "" } })}>
          <option value="">none</option>
          {fields.filter((field) => /TIMESTAMP|STRING|LONG|INT/.test(field.type)).map((field) => <option key={field.name}>{field.name}</option>)}
        </select>
      </label>
      <label>Sort by
        <select class="field" value={entry.sortColumn} onChange={(event) => change(entry.id, { sortColumn: event.currentTarget.value })}>
          <option value="">as the file is</option>
          {fields.map((field) => <option key={field.name}>{field.name}</option>)}
        </select>
      </label>
    </div>
  );
}

function Progress({ what, share }: { what: string; share: number }) {
  const sent = share >= 1;
  return (
    <div class="file-progress">
      {/* Of another key: a bar that once had a value never becomes one without. */}
      {sent ? <progress key="unknown" aria-label={what} /> : <progress key="known" aria-label={what} max={1} value={share} />}
      <span class="muted" role="status">{sent ? `${what} …` : `Sending, ${Math.round(100 * share)} %`}</span>
    </div>
  );
}

/** The first lines of a text file, as they are. */
function Preview({ file, encoding }: { file: File; encoding: string | undefined }) {
  const [text, setText] = useState<string>();
  useEffect(() => {
    if (!/\.(csv|tsv|jsonl?|ndjson)$/i.test(file.name)) return setText(undefined);
    const read = async () => new TextDecoder(encoding || "utf-8").decode(await file.slice(0, 16_384).arrayBuffer());
    // An encoding that nobody knows is told by the node.
    read().then((beginning) => setText(beginning.split("\n").slice(0, 6).join("\n")), () => setText(undefined));
  }, [file, encoding]);
  return text === undefined ? null : <pre class="preview" tabIndex={0} aria-label="The file's first lines">{text}</pre>;
}

const TYPES = ["INT", "LONG", "FLOAT", "DOUBLE", "BIG_DECIMAL", "BOOLEAN", "TIMESTAMP", "STRING", "JSON", "BYTES"];

/** The columns that were found. Their types are changed here, except where the table has them already. */
function Columns({ schema, fixed, onChange }: { schema: Schema; fixed: boolean; onChange: (schema: Schema) => void }) {
  const change = (name: string, type: string) => {
    const changed = Object.entries(schema).map(([key, value]) => [
      key,
      Array.isArray(value) ? (value as Schema[]).map((field) => (field["name"] === name ? { ...field, dataType: type } : field)) : value,
    ]);
    onChange(Object.fromEntries(changed) as Schema);
  };
  return (
    <ol class="review">
      {fieldsOf(schema).map((field) => (
        <li key={field.name}>
          <span class="review-name" title={field.name}>{field.name}</span>
          {field.many && <span class="tag">list</span>}
          {field.role === "time" && <span class="tag strong">time column</span>}
          <select class="field" aria-label={`Type of ${field.name}`} value={field.type} disabled={fixed || field.role === "time"} onChange={(event) => change(field.name, event.currentTarget.value)}>
            {TYPES.map((type) => <option key={type}>{type}</option>)}
          </select>
        </li>
      ))}
    </ol>
  );
}
