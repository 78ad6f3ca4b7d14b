import { useState } from "preact/hooks";
import { bytes, count, counted, instantText } from "../data/format";
import { tables } from "../data/node";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { usePage } from "../ui/pager";
import { link, route } from "../ui/route";
import { TablePage } from "./table";
import "./page.css";

export function TablesPage() {
  const { path } = route.use();
  return path[1] ? <TablePage key={path[1]} name={path[1]} /> : <AllTables />;
}

function AllTables() {
  const { value, error } = useLoaded(tables, "tables", 5000);
  const [search, setSearch] = useState("");
  const found = (value ?? []).filter((table) => table.name.toLowerCase().includes(search.trim().toLowerCase()));
  const { rows, pager } = usePage("Tables", found, search, 100);
  const most = Math.max(1, ...found.map((table) => table.bytes));
  const sum = (key: "rows" | "bytes") => (value ?? []).reduce((all, table) => all + table[key], 0);
  return (
    <div class="page" tabIndex={0}>
      <header class="page-head">
        <h1>Tables</h1>
        {value && value.length > 8 && (
          <input class="field search" type="search" aria-label="Search tables" placeholder="Search" value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
        )}
        <a class="button" href={link("load")}>Load a file</a>
      </header>
      {error && <Failure>{error}</Failure>}
      {value?.length === 0 && <p class="card nothing">There are no tables yet. <a href={link("load")}>Load a file</a>, and its columns and their types are found for you.</p>}
      {found.length > 0 && (
        <>
          <p class="muted summary">{counted(value!.length, "table")} · {counted(sum("rows"), "row")} · {bytes(sum("bytes"))}</p>
          <div class="card scroll-x" tabIndex={0} role="region" aria-label="Tables">
            <table class="listing">
              <thead><tr><th>Name</th><th class="number">Rows</th><th class="number">Segments</th><th class="number">Size</th><th class="wide-only">From, to</th><th class="share-head"><span class="hidden-text">Share</span></th></tr></thead>
              <tbody>
                {rows.map((table) => (
                  <tr key={table.name}>
                    <td>
                      <a class="table-name" href={link("tables", table.name)}>{table.name}</a>
                      {table.kind !== "offline" && <> <span class="tag strong" title="Rows and size count committed segments only">{table.kind}</span></>}
                      {table.unavailable > 0 && <span class="tag broken">{counted(table.unavailable, "segment")} cannot be read</span>}
                    </td>
                    <td class="number">{count(table.rows)}</td>
                    <td class="number">{count(table.segments)}</td>
                    <td class="number nowrap">{bytes(table.bytes)}</td>
                    <td class="muted nowrap wide-only">{table.from ? `${instantText(table.from)} – ${instantText(table.to)}` : ""}</td>
                    <td class="share"><i style={{ width: `${(100 * table.bytes) / most}%` }} /></td>
                  </tr>
                ))}
              </tbody>
            </table>
          </div>
          {pager}
        </>
      )}
    </div>
  );
}
