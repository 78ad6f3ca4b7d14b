import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { TableHealth } from "../data/cluster";
import { count, counted } from "../data/format";
import { matches, Search } from "../ui/filters";
import { Message } from "../ui/message";
import { PagedTable } from "../ui/pager";
import { link } from "../ui/route";

const SEARCH_ABOVE = 8;
const CAUSES: Record<string, string> = { tenant: "outside the tenant", tier: "on the wrong tier", zone: "in the wrong zone", strategy: "against the strategy" };

const severity = (table: TableHealth): number[] =>
  [table.unavailableSegments, table.underReplicatedSegments, table.missingReplicas ?? 0, table.misplacedReplicas ?? 0, table.poorlySpreadSegments, table.warnings.length];

/** The replicas of each table, worst first. */
export function Replication({ tables }: { tables: TableHealth[] }): JSX.Element {
  const [search, setSearch] = useState("");
  const ranked = tables.filter(({ table }) => matches(search, table)).map((table) => ({ table, rank: severity(table) }));
  ranked.sort((a, b) => a.rank.reduce((order, value, i) => order || (b.rank[i] ?? 0) - value, 0));
  return (
    <>
      <header class="section inline-row">
        <h2 class="list-title">Replication</h2>
        {(tables.length > SEARCH_ABOVE || search) && <Search label="Table name" value={search} onChange={setSearch} />}
      </header>
      <PagedTable
        label="Replication" rows={ranked} filter={search}
        head={<><th>Table</th><th>Placement</th><th class="number">Segments</th><th class="number">Fewest replicas online</th><th>State</th></>}
      >
        {({ table }) => <TableRow key={table.table} table={table} />}
      </PagedTable>
    </>
  );
}

function TableRow({ table }: { table: TableHealth }): JSX.Element {
  const short = table.underReplicatedSegments - table.unavailableSegments;
  const causes = Object.entries(table.misplacedBy ?? {}).filter(([, n]) => n > 0).map(([cause, n]) => `${count(n)} ${CAUSES[cause] ?? cause}`).join(", ");
  const problems = [
    table.unavailableSegments > 0 && `${counted(table.unavailableSegments, "segment")} unavailable`,
    short > 0 && `${counted(short, "segment")} under-replicated`,
    table.missingReplicas && `${counted(table.missingReplicas, "replica")} missing`,
    table.misplacedReplicas && `${counted(table.misplacedReplicas, "replica")} misplaced${causes && ` (${causes})`}`,
    table.poorlySpreadSegments > 0 && `${counted(table.poorlySpreadSegments, "segment")} in too few zones`,
    ...table.warnings,
  ].filter(Boolean);
  const tone = table.unavailableSegments > 0 ? "health-bad" : "health-warn";
  return (
    <tr>
      <td>{table.table}</td>
      <td>{table.strategy}</td>
      <td class="number">{count(table.segments)}</td>
      <td class="number">{table.minOnlineReplicas ?? "–"} of {table.replication}</td>
      <td class="prose">
        <p class={problems.length > 0 ? tone : "health-good"}><Message text={problems.join("; ") || "fully replicated"} /></p>
        {table.waitsForJob
          ? <p><a href={link("operations", "jobs", table.waitsForJob)}>Waits for job {table.waitsForJob}</a></p>
          : !!table.misplacedReplicas && <p><a href={`${link("operations", "rebalance")}?${new URLSearchParams({ table: table.table })}`}>Rebalance</a></p>}
      </td>
    </tr>
  );
}
