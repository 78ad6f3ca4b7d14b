import { call } from "./http";

export interface Option { name: string; description: string; schema: { type: string; default?: boolean | number | string } }

export interface ServerChange {
  zone: string | null;
  totalSegmentsBeforeRebalance: number;
  totalSegmentsAfterRebalance: number;
  segmentsAdded: number;
  segmentsDeleted: number;
  segmentsUnchanged: number;
}

export interface Plan {
  planId: string;
  preChecksResult: Record<string, { preCheckStatus: string; message: string }>;
  rebalanceSummaryResult: {
    serverInfo: { serverSegmentChangeInfo: Record<string, ServerChange> };
    segmentInfo: { totalSegmentsToBeMoved: number; totalSegmentsToBeDeleted: number; totalEstimatedDataToBeMovedInBytes: number };
  };
}

interface Counts { additions: number; removals: number; bytes: number }

export interface Progress {
  total: Counts;
  remaining: Counts;
  converging: number;
  etaSeconds: { low: number; high: number } | null;
  waitingFor: { server: string; message: string } | null;
  stuck: boolean;
}

/** Explanations and defaults come from the API description, so they cannot drift from the server's. */
export async function rebalanceOptions(): Promise<Option[]> {
  const { paths } = (await call("GET", "/openapi.json")) as unknown as { paths: Record<string, { post: { parameters: Option[] } }> };
  const managed = ["dryRun", "preChecks", "disableSummary", "verboseResult", "planId"];
  return paths["/tables/{tableName}/rebalance"]!.post.parameters.filter(({ name, schema }) => schema.default !== undefined && !managed.includes(name));
}

export async function rebalance(table: string, options: Record<string, string>): Promise<Plan & { jobId: string | null }> {
  return (await call("POST", `/tables/${encodeURIComponent(table)}/rebalance?${new URLSearchParams(options)}`)) as unknown as Plan & { jobId: string | null };
}

export async function rebalanceProgress(id: string): Promise<Progress> {
  return ((await call("GET", `/rebalanceStatus/${encodeURIComponent(id)}`)) as unknown as { progress: Progress }).progress;
}
