import type { ClusterNode } from "../data/cluster";

/** What the map and the filter tell apart, worst first. */
export const CONDITIONS = ["down", "unresponsive", "sick", "draining", "claimed", "disabled", "up"] as const;
export type Condition = (typeof CONDITIONS)[number];

export function conditionOf(node: ClusterNode): Condition {
  // A claimed node is expected to go down, and must not hide those that failed.
  if (node.claimId) return "claimed";
  if (node.state !== "up") return node.state;
  if (node.problems?.length) return "sick";
  return node.enabled ? "up" : "disabled";
}

export function byCondition(nodes: ClusterNode[]): [Condition, ClusterNode[]][] {
  const groups = Map.groupBy(nodes, conditionOf);
  return CONDITIONS.filter((condition) => groups.has(condition)).map((condition) => [condition, groups.get(condition) ?? []]);
}
