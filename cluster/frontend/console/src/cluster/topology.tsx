import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import type { Claim } from "../data/claims";
import type { ClusterStatus, ZoneLoss } from "../data/cluster";
import { count, counted } from "../data/format";
import { Failure } from "../ui/notice";
import { NodeMap } from "./node_map";
import { claimsByNode, NO_FILTER, NodeItem, NodeTable, type NodeFilter } from "./nodes";
import { Replication } from "./replication";
import "./topology.css";

const TABLES_NAMED_MAX = 3;
/** A larger cluster is drawn as a map, with one table of nodes below it. */
const NODES_LISTED_MAX = 30;

/** The nodes by zone, the cost of losing each zone, and the replicas of each table. */
export function Topology({ status, claims }: { status: ClusterStatus; claims: Claim[] }): JSX.Element {
  const [filter, setFilter] = useState(NO_FILTER);
  const table = useRef<HTMLDivElement>(null);
  const zones = Object.entries(status.zones);
  const byZone = Map.groupBy(status.nodes, (node) => node.zone);
  const claimed = claimsByNode(claims);
  const up = status.nodes.filter((node) => node.state === "up").length;
  const isLarge = status.nodes.length > NODES_LISTED_MAX;
  const show = (chosen: Partial<NodeFilter>): void => {
    setFilter({ ...NO_FILTER, ...chosen });
    table.current?.scrollIntoView();
  };
  return (
    <>
      {status.leader === null && <Failure>No controller leads. Queries continue, changes are refused, and node states may be out of date.</Failure>}
      {status.catalogError !== null && <Failure>{status.catalogError}</Failure>}
      <p class="cluster-summary">
        <strong class={status.healthy ? "health-good" : "health-warn"}>{status.healthy ? "Healthy" : "Degraded"}</strong>
        <span class="muted">{count(up)} of {counted(status.nodes.length, "node")} up in {counted(zones.length, "zone")}</span>
        {!!status.missingReplicas && <span class="health-warn">{counted(status.missingReplicas, "replica")} missing</span>}
        {!!status.misplacedReplicas && <span class="health-warn">{counted(status.misplacedReplicas, "replica")} misplaced</span>}
      </p>
      <div class="cluster-zones">
        {zones.map(([zone, loss]) => (
          <section key={zone} class="card cluster-zone" aria-label={`Zone ${zone}`}>
            <h2>Zone {zone}</h2>
            {isLarge
              ? <NodeMap nodes={byZone.get(zone) ?? []} onSelect={(chosen) => show({ zone, ...chosen })} />
              : <ul>{byZone.get(zone)?.map((node) => <NodeItem key={node.id} node={node} claimed={claimed.get(node.id)} />)}</ul>}
            <LossCost loss={loss} />
          </section>
        ))}
      </div>
      {isLarge && <div ref={table} class="node-table"><NodeTable nodes={status.nodes} claimed={claimed} filter={filter} onFilter={setFilter} /></div>}
      {status.tables.length > 0 && <Replication tables={status.tables} />}
    </>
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
