import { useEffect, useRef, useState } from "preact/hooks";
import { counted } from "../data/format";
import { loadNames } from "../data/names";
import { Icon } from "../ui/icons";
import { link, route } from "../ui/route";
import { FileCard } from "./file";
import { add, isBusy, loadAll, queue, remove } from "./queue";
import "./page.css";

/** Files become tables: drop them, look at their columns, load them. */
export function LoadPage() {
  const given = route.use().query.get("table") ?? "";
  const entries = queue.use();
  const ready = entries.filter(({ state }) => state.at === "ready");
  const ended = entries.filter(({ state }) => state.at === "done" || state.at === "failed");
  useEffect(() => void loadNames(), []);

  return (
    <div class="page load" tabIndex={0}>
      <header class="page-head"><h1>{given ? `Add rows to ${given}` : "Load files"}</h1></header>
      <DropZone small={entries.length > 0} onFiles={(files) => add(files, given)} />
      {entries.length > 0 && (
        <form onSubmit={(event) => {
          event.preventDefault();
          loadAll();
        }}>
          <ol class="files" aria-label="Files">
            {entries.map((entry) => <FileCard key={entry.id} entry={entry} alone={entries.length === 1} />)}
          </ol>
          <div class="load-buttons">
            {ready.length > 0 && <button class="button primary">{ready.length === 1 ? "Load the file" : `Load ${counted(ready.length, "file")}`}</button>}
            {ended.length > 1 && !isBusy() && <button type="button" class="button quiet" onClick={() => ended.forEach(({ id }) => remove(id))}>Clear the list</button>}
            {given && <a class="button quiet" href={link("tables", given)}>The table {given}</a>}
          </div>
        </form>
      )}
    </div>
  );
}

function DropZone({ small, onFiles }: { small: boolean; onFiles: (files: File[]) => void }) {
  const input = useRef<HTMLInputElement>(null);
  const [over, setOver] = useState(false);
  const take = (files: FileList | null | undefined) => files?.length && onFiles([...files]);
  const drop = (event: DragEvent) => {
    event.preventDefault();
    setOver(false);
    take(event.dataTransfer?.files);
  };
  return (
    <button
      class={`drop${over ? " over" : ""}${small ? " small" : ""}`} onClick={() => input.current?.click()} onDrop={drop} onDragLeave={() => setOver(false)}
      onDragOver={(event) => {
        event.preventDefault();
        setOver(true);
      }}
    >
      <Icon name="load" size={small ? 20 : 34} />
      <strong>{small ? "Drop more files here, or choose them" : "Drop files here, or choose them"}</strong>
      <span>CSV, JSON, Parquet, Avro or ORC; text also packed with gzip or zstd</span>
      <input
        ref={input} type="file" multiple hidden aria-label="Files to load" onClick={(event) => event.stopPropagation()}
        onChange={(event) => {
          take(event.currentTarget.files);
          // The same file can be chosen again once it is repaired.
          event.currentTarget.value = "";
        }}
      />
    </button>
  );
}
