import type { ClusterStatus } from "../data/cluster";

export interface Warning { text: string; page: string; detail: string }

/** `unready` is why this node fails its readiness check. It is all that a user without access to the status has. */
export function healthWarning(status: ClusterStatus | undefined, unready: string | undefined): Warning | undefined {
  const lacking = status?.tables.find((table) => table.unavailableSegments > 0);
  if (unready && /^[^\s:/]+\//.test(unready)) return { text: "Data is missing", page: "tables", detail: unready };
  if (lacking) return { text: "Data is missing", page: "cluster", detail: `${lacking.table} has segments without an online replica` };
  if (status && !status.healthy) return { text: "Cluster degraded", page: "cluster", detail: "A node, a replica or the leader is missing" };
  // A claimed node fails the check only so that load balancers drop it.
  if (unready && !unready.startsWith("draining for maintenance")) return { text: "Node not ready", page: "cluster", detail: unready };
  return undefined;
}
