import { useEffect, useState } from "preact/hooks";
import { bytes, count, counted, instantText } from "../data/format";
import { documents, dropTable, segmentColumnsOf, segmentsOf, SEGMENTS_SHOWN, tables } from "../data/node";
import { loadNames } from "../data/names";
import { messageOf } from "../data/http";
import { unusedOfTable } from "../data/unused_settings";
import { tableInSql } from "../query/schema_tree";
import { Dialog } from "../ui/dialog";
import { lazy } from "../ui/lazy";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { go, link } from "../ui/route";
import { Tabs } from "../ui/tabs";
import { UnusedSettings } from "../ui/unused_settings";
import { Columns } from "./columns";
import { ConfigEditor, forgetUnsaved } from "./config";
import { Segments } from "./segments";

const Stream = lazy(async () => (await import("./stream")).Stream);

const TABS = [
  { id: "stream", title: "Stream" },
  { id: "columns", title: "Columns" },
  { id: "segments", title: "Segments" },
  { id: "config", title: "Config" },
  { id: "realtime", title: "Real-time config" },
  { id: "schema", title: "Schema" },
] as const;

export function TablePage({ name }: { name: string }) {
  const [chosen, setTab] = useState<(typeof TABS)[number]["id"]>();
  const [dropping, setDropping] = useState(false);
  const found = useLoaded(async () => {
    const [docs, all, segments, columns, unused] = await Promise.all([documents(name), tables(), segmentsOf(name), segmentColumnsOf(name), unusedOfTable(name)]);
    return { docs, table: all.find((table) => table.name === name), segments, columns, unused };
  }, name);
  const { value } = found;
  const kind = value?.table?.kind ?? "offline";
  const tabs = TABS.filter(({ id }) => (id !== "stream" || kind !== "offline") && (id !== "realtime" || kind === "hybrid"));
  const tab = chosen ?? tabs[0]!.id;
  useEffect(() => {
    if (kind === "offline") return;
    const timer = setTimeout(found.again, 10_000);
    return () => clearTimeout(timer);
  }, [kind, value, found.again]);
  const { rows, bytes: size, segments: parts } = value?.table ?? { rows: 0, bytes: 0, segments: 0 };
  const broken = value?.segments.filter((segment) => segment.error) ?? [];
  return (
    <div class="page" tabIndex={0}>
      <header class="page-head">
        <div class="crumbs"><a href={link("tables")}>Tables</a><a aria-hidden="true">/</a><h1>{name}</h1></div>
        <a class="button" href={`#/query?sql=${encodeURIComponent(`SELECT *\nFROM ${tableInSql(name)}\nLIMIT 100`)}`}>Look at rows</a>
        {kind !== "real-time" && <a class="button" href={`#/load?table=${encodeURIComponent(name)}`}>Add rows</a>}
        <button class="button quiet danger" onClick={() => setDropping(true)}>Drop</button>
      </header>
      {found.error && <Failure>{found.error}</Failure>}
      {value && (
        <>
          <dl class="table-facts">
            <div><dt>{kind === "offline" ? "Rows" : "Committed rows"}</dt><dd>{count(rows)}</dd></div>
            <div><dt>Size</dt><dd>{bytes(size)}</dd></div>
            <div><dt>A row</dt><dd>{rows > 0 ? bytes(size / rows) : "–"}</dd></div>
            <div><dt>Segments</dt><dd>{count(parts)}</dd></div>
            {value.table?.from && <div><dt>Time</dt><dd>{instantText(value.table.from)} – {instantText(value.table.to)}</dd></div>}
          </dl>
          {broken[0] && <Failure>{counted(broken.length, "segment")} cannot be read: {broken[0].name}: {broken[0].error}</Failure>}
          <UnusedSettings settings={value.unused} />
          {parts > SEGMENTS_SHOWN && <p class="muted summary">Columns and segments are those of the newest {count(SEGMENTS_SHOWN)} segments.</p>}
          <div class="table-tabs"><Tabs label="About the table" tabs={tabs} current={tab} onSelect={setTab} /></div>
          <div role="tabpanel" aria-labelledby={`tab-${tab}`}>
            {tab === "stream" && <Stream table={name} />}
            {tab === "realtime" && <ConfigEditor key="realtime" table={name} part="config" documents={{ ...value.docs, configs: [...value.docs.configs].reverse() }} onSaved={found.again} />}
            {tab === "columns" && <Columns schema={value.docs.schema} columns={value.columns} rows={rows} />}
            {tab === "segments" && <Segments documents={value.docs} segments={value.segments} columns={value.columns} />}
            {tab === "config" && <ConfigEditor key="config" table={name} part="config" documents={value.docs} onSaved={found.again} />}
            {tab === "schema" && <ConfigEditor key="schema" table={name} part="schema" documents={value.docs} onSaved={found.again} />}
          </div>
        </>
      )}
      {dropping && <DropDialog name={name} rows={kind === "offline" ? rows : undefined} onClose={() => setDropping(false)} />}
    </div>
  );
}

function DropDialog({ name, rows, onClose }: { name: string; rows: number | undefined; onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const [error, setError] = useState<string>();
  const drop = async (event: Event) => {
    event.preventDefault();
    if (typed !== name) return;
    try {
      await dropTable(name);
      forgetUnsaved(name);
      void loadNames();
      go("tables");
    } catch (failure) {
      setError(messageOf(failure));
    }
  };
  return (
    <Dialog title={`Drop ${name}?`} onClose={onClose}>
      <form class="stack" onSubmit={drop}>
        <p>The table, its schema and {rows === undefined ? "all its" : `its ${count(rows)}`} rows go. Type the table's name to say that you mean it.</p>
        <input class="field" autoFocus aria-label="Name of the table" autocomplete="off" value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
        {error && <Failure>{error}</Failure>}
        <div><button class="button danger" disabled={typed !== name}>Drop the table</button></div>
      </form>
    </Dialog>
  );
}
