import type { JSX } from "preact";
import type { ClusterNode, ClusterStatus, TableHealth, ZoneLoss } from "../data/cluster";
import { bytes, count, counted, duration } from "../data/format";
import type { Claim } from "../data/jobs";
import { Failure } from "../ui/notice";
import "./topology.css";

const TABLES_NAMED_MAX = 3;

/** The nodes by zone, the cost of losing each zone, and the replicas of each table. */
export function Topology({ status, claims }: { status: ClusterStatus; claims: Claim[] }): JSX.Element {
  const zones = Object.entries(status.zones);
  const up = status.nodes.filter((node) => node.state === "up").length;
  return (
    <>
      {status.leader === null && <Failure>No controller leads. Queries continue, changes are refused, and node states may be out of date.</Failure>}
      {status.catalogError !== null && <Failure>{status.catalogError}</Failure>}
      <p class="cluster-summary">
        <strong class={status.healthy ? "health-good" : "health-warn"}>{status.healthy ? "Healthy" : "Degraded"}</strong>
        <span class="muted">{up} of {counted(status.nodes.length, "node")} up in {counted(zones.length, "zone")}</span>
      </p>
      <div class="cluster-zones">
        {zones.map(([zone, loss]) => (
          <section key={zone} class="card cluster-zone" aria-label={`Zone ${zone}`}>
            <h2>Zone {zone}</h2>
            <ul>{status.nodes.filter((node) => node.zone === zone).map((node) => <NodeRow key={node.id} node={node} claims={claims} />)}</ul>
            <LossCost loss={loss} />
          </section>
        ))}
      </div>
      {status.tables.length > 0 && <Replication tables={status.tables} />}
    </>
  );
}

function NodeRow({ node, claims }: { node: ClusterNode; claims: Claim[] }): JSX.Element {
  const details = [
    node.raft !== null && `${node.raft === "observer" ? "observer" : "voter"}, leads ${counted(node.leadPartitions, "partition")}`,
    node.roles.includes("broker") && node.state === "up" && "routes queries",
    node.roles.includes("server") && `${count(node.onlineReplicas)} of ${counted(node.assignedReplicas, "replica")} online, ${bytes(node.assignedBytes)}`,
  ];
  return (
    <li>
      <div class="grow">
        <span class="mono">{node.instance}</span>
        <p class="muted">{details.filter(Boolean).join(" · ")}</p>
        {claims.flatMap((claim) => claim.instances.filter(({ nodeId }) => nodeId === node.id).map(({ phase, waitingFor }) => (
          <p key={claim.reason}>
            <span class="tag strong">claimed: {phase}</span>{" "}
            {[claim.reason, waitingFor, claim.expiresAtMs && `expires in ${duration(Math.max(0, claim.expiresAtMs - Date.now()))}`].filter(Boolean).join(" · ")}
          </p>
        )))}
        {node.problems?.map(({ message }) => (
          <p key={message} class="health-bad">{message}</p>
        ))}
      </div>
      {node.raft === "leader" && <span class="tag strong">leader</span>}
      {!node.enabled && <span class="tag">disabled</span>}
      <span class={node.state === "up" ? "health-good" : "health-bad"}>{node.state}</span>
    </li>
  );
}

function LossCost({ loss }: { loss: ZoneLoss }): JSX.Element {
  const tables = loss.tables.length > TABLES_NAMED_MAX ? counted(loss.tables.length, "table") : loss.tables.join(", ");
  const costs = [
    loss.unavailableSegments > 0 && `${counted(loss.unavailableSegments, "segment")} of ${tables} unavailable`,
    !loss.keepsQuorum && "no controller quorum",
    loss.remainingBrokers === 0 && "no broker left",
  ].filter(Boolean);
  return (
    <footer>
      <span class="muted">If this zone fails: </span>
      <span class={costs.length > 0 ? "health-warn" : "health-good"}>{costs.join("; ") || "everything stays available"}</span>
    </footer>
  );
}

function Replication({ tables }: { tables: TableHealth[] }): JSX.Element {
  const worstFirst = [...tables].sort((a, b) => b.unavailableSegments - a.unavailableSegments || b.underReplicatedSegments - a.underReplicatedSegments);
  return (
    <>
      <h2 class="section">Replication</h2>
      <div class="card scroll-x" role="region" aria-label="Replication" tabIndex={0}>
        <table class="listing">
          <thead><tr><th>Table</th><th>Placement</th><th class="number">Segments</th><th class="number">Fewest replicas online</th><th>State</th></tr></thead>
          <tbody>{worstFirst.map((table) => <TableRow key={table.table} table={table} />)}</tbody>
        </table>
      </div>
    </>
  );
}

function TableRow({ table }: { table: TableHealth }): JSX.Element {
  const short = table.underReplicatedSegments - table.unavailableSegments;
  const problems = [
    table.unavailableSegments > 0 && `${counted(table.unavailableSegments, "segment")} unavailable`,
    short > 0 && `${counted(short, "segment")} under-replicated`,
    table.poorlySpreadSegments > 0 && `${counted(table.poorlySpreadSegments, "segment")} in too few zones`,
    ...table.warnings,
  ].filter(Boolean);
  const severity = table.unavailableSegments > 0 ? "health-bad" : "health-warn";
  return (
    <tr>
      <td>{table.table}</td>
      <td>{table.strategy}</td>
      <td class="number">{count(table.segments)}</td>
      <td class="number">{table.minOnlineReplicas ?? "–"} of {table.replication}</td>
      <td class={problems.length > 0 ? severity : "health-good"}>{problems.join("; ") || "fully replicated"}</td>
    </tr>
  );
}
