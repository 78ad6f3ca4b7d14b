import type { JSX } from "preact";
import type { Claim, ClaimedNode } from "../data/claims";
import type { ClusterNode } from "../data/cluster";
import { bytes, count, counted } from "../data/format";
import { span } from "../data/times";
import { Filter, matches, Search } from "../ui/filters";
import { Message } from "../ui/message";
import { PagedTable } from "../ui/pager";
import { link } from "../ui/route";
import { byCondition, conditionOf } from "./condition";

interface Claimed { claim: Claim; member: ClaimedNode }
interface NodeProps { node: ClusterNode; claimed: Claimed | undefined }

export const NO_FILTER = { search: "", zone: "", role: "", condition: "" };
export type NodeFilter = typeof NO_FILTER;

export function claimsByNode(claims: Claim[]): Map<number, Claimed> {
  return new Map(claims.flatMap((claim) => claim.instances.map((member) => [member.nodeId, { claim, member }] as const)));
}

/** A node in the list of its zone. */
export function NodeItem({ node, claimed }: NodeProps): JSX.Element {
  return (
    <li>
      <div class="grow"><span class="mono">{node.instance}</span><Details node={node} claimed={claimed} /></div>
      <State node={node} />
    </li>
  );
}

interface NodeTableProps {
  nodes: ClusterNode[];
  claimed: Map<number, Claimed>;
  filter: NodeFilter;
  onFilter: (filter: NodeFilter) => void;
}

export function NodeTable({ nodes, claimed, filter, onFilter }: NodeTableProps): JSX.Element {
  const { search, zone, role, condition } = filter;
  const found = nodes.filter((node) =>
    (!zone || node.zone === zone) && (!role || node.roles.includes(role)) && (!condition || conditionOf(node) === condition) &&
    matches(search, node.instance, node.hostId, ...node.tags));
  const bind = (key: keyof NodeFilter) => ({ value: filter[key], onChange: (value: string) => onFilter({ ...filter, [key]: value }) });
  return (
    <>
      <header class="section inline-row">
        <h2 class="list-title">Nodes</h2>
        <Search label="Name, host or tag" {...bind("search")} />
        <Filter label="Zone" values={nodes.map((node) => node.zone)} {...bind("zone")} />
        <Filter label="Role" values={nodes.flatMap((node) => node.roles)} {...bind("role")} />
        <Filter label="State" values={nodes.map(conditionOf)} {...bind("condition")} />
      </header>
      <PagedTable
        label="Nodes" rows={byCondition(found).flatMap(([, members]) => members)} filter={JSON.stringify(filter)}
        head={<><th>Node</th><th>Host</th><th>Zone</th><th>State</th><th>Details</th><th><span class="hidden-text">Actions</span></th></>}
      >
        {(node) => (
          <tr key={node.id}>
            <td class="mono">{node.instance}</td>
            <td class="nowrap">{node.hostId}</td>
            <td class="nowrap">{node.zone}</td>
            <td class="nowrap"><State node={node} /></td>
            <td class="prose"><Details node={node} claimed={claimed.get(node.id)} /></td>
            <td>{!node.claimId && <a href={`${link("operations", "claims")}?${new URLSearchParams({ hosts: node.instance })}`}>Claim</a>}</td>
          </tr>
        )}
      </PagedTable>
    </>
  );
}

function State({ node }: { node: ClusterNode }): JSX.Element {
  return (
    <>
      {node.raft === "leader" && <><span class="tag strong">leader</span>{" "}</>}
      {!node.enabled && <><span class="tag">disabled</span>{" "}</>}
      <span class={node.state === "up" ? "health-good" : "health-bad"}>{node.state}</span>
    </>
  );
}

function Details({ node, claimed }: NodeProps): JSX.Element {
  const details = [
    node.raft !== null && `${node.raft === "observer" ? "observer" : "voter"}, leads ${counted(node.leadPartitions, "partition")}`,
    node.roles.includes("broker") && node.state === "up" && "routes queries",
    node.roles.includes("server") && `${count(node.onlineReplicas)} of ${counted(node.assignedReplicas, "replica")} online, ${bytes(node.assignedBytes)}`,
  ];
  return (
    <>
      <p class="muted">{details.filter(Boolean).join(" · ")}</p>
      {claimed && (
        <p>
          <span class="tag strong">claimed: {claimed.member.phase}</span> {claimed.claim.reason}
          {claimed.member.waitingFor && <> · <Message text={claimed.member.waitingFor} /></>}
          {claimed.claim.expiresAtMs && ` · expires in ${span(claimed.claim.expiresAtMs - Date.now())}`}
        </p>
      )}
      {!claimed && node.claimId && <p><span class="tag strong">claimed</span></p>}
      {node.problems?.map(({ message }) => <p key={message} class="health-bad"><Message text={message} /></p>)}
    </>
  );
}
