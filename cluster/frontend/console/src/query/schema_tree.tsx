import { useState } from "preact/hooks";
import { quoted } from "../editor/complete";
import { counted } from "../data/format";
import { names } from "../data/names";
import { Icon } from "../ui/icons";
import "./schema_tree.css";

const FEW = 3;

const compact = new Intl.NumberFormat("en", { notation: "compact" });

/** Tables with their columns; a click puts a name into the editor. */
export function SchemaTree({ onInsert, onShow }: { onInsert: (text: string) => void; onShow: (sql: string) => void }) {
  const { tables, state } = names.use();
  const [search, setSearch] = useState("");
  const [open, setOpen] = useState<ReadonlySet<string>>(new Set());
  const wanted = search.trim().toLowerCase();
  const toggle = (name: string) => {
    const changed = new Set(open);
    if (!changed.delete(name)) changed.add(name);
    setOpen(changed);
  };
  const found = tables
    .map((table) => {
      const named = table.name.toLowerCase().includes(wanted);
      return { ...table, named, columns: named ? table.columns : table.columns.filter((c) => c.name.toLowerCase().includes(wanted)) };
    })
    .filter((table) => table.named || table.columns.length > 0);
  return (
    <aside class="tree" aria-label="Tables and columns">
      <input class="field" type="search" placeholder="Tables and columns" aria-label="Search tables and columns" value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
      <ul>
        {found.map((table) => {
          const expanded = wanted ? !table.named || found.length <= FEW : open.has(table.name);
          return (
            <li key={table.name} class={table.system ? "system" : ""}>
              <div class="tree-table">
                <button aria-expanded={expanded} title={table.name} onClick={() => toggle(table.name)}>
                  <Icon name={expanded ? "down" : "right"} size={14} />
                  <span>{table.name}</span>
                  {table.rows !== undefined && <small title={counted(table.rows, "row")} aria-hidden="true">{compact.format(table.rows)}</small>}
                </button>
                <button class="look" title={`Look at ${table.name}`} aria-label={`Look at ${table.name}`} onClick={() => onShow(`SELECT *\nFROM ${tableInSql(table.name)}\nLIMIT 100`)}>
                  <Icon name="play" size={14} />
                </button>
              </div>
              {expanded && (
                <ul>
                  {table.columns.map((column) => (
                    <li key={column.name}>
                      <button class="tree-column" title="Put the name into the query" onClick={() => onInsert(quoted(column.name))}>
                        <span>{column.name}</span>
                        <small>{column.type.toLowerCase()}</small>
                      </button>
                    </li>
                  ))}
                </ul>
              )}
            </li>
          );
        })}
      </ul>
      {typeof state === "object" && <p class="failed">The names cannot be read: {state.error}</p>}
      {state === "loaded" && !tables.some((table) => !table.system) && <p class="muted">No tables yet. <a href="#/load">Load a file</a></p>}
      {tables.length > 0 && found.length === 0 && <p class="muted">Nothing has that name.</p>}
    </aside>
  );
}

/** A table of a database is `database.table`. */
export function tableInSql(name: string): string {
  return name.split(".").map(quoted).join(".");
}
