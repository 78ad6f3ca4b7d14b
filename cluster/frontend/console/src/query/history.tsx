import { useState } from "preact/hooks";
import { counted, duration } from "../data/format";
import { Dialog } from "../ui/dialog";
import { openDraft } from "./drafts";
import { asked } from "./state";
import "./history.css";

export function History({ onClose }: { onClose: () => void }) {
  const all = asked.use();
  const [search, setSearch] = useState("");
  const found = all.filter((entry) => entry.sql.toLowerCase().includes(search.toLowerCase()));
  const open = (sql: string) => {
    openDraft(sql);
    onClose();
  };
  return (
    <Dialog title="History" wide onClose={onClose}>
      <form onSubmit={(event) => {
        event.preventDefault();
        if (found[0]) open(found[0].sql);
      }}>
        <input class="field" type="search" aria-label="Search the history" placeholder="Search" value={search} autoFocus onInput={(event) => setSearch(event.currentTarget.value)} />
      </form>
      <ul class="history">
        {found.map((entry) => (
          <li key={entry.at}>
            <button onClick={() => open(entry.sql)}>
              <code>{entry.sql.trim()}</code>
              <small>
                {ago(entry.at)} · {duration(entry.ms)} · {typeof entry.result === "number" ? counted(entry.result, "row") : <span class="failed">{entry.result}</span>}
              </small>
            </button>
          </li>
        ))}
      </ul>
      {found.length === 0 && <p class="muted empty">{all.length === 0 ? "Queries that you run are kept here, in this browser." : "No query contains that."}</p>}
      {all.length > 0 && <footer class="history-foot"><button class="button quiet" onClick={() => asked.set([])}>Forget all</button></footer>}
    </Dialog>
  );
}

function ago(at: number): string {
  const seconds = (Date.now() - at) / 1000;
  const format = new Intl.RelativeTimeFormat("en", { numeric: "auto" });
  if (seconds < 60) return "just now";
  if (seconds < 3600) return format.format(-Math.round(seconds / 60), "minute");
  if (seconds < 86_400) return format.format(-Math.round(seconds / 3600), "hour");
  return format.format(-Math.round(seconds / 86_400), "day");
}
