import { call } from "./http";
import type { Json } from "./json";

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
  jobId: string | null;
  planId: string;
  status: string;
  description: string;
  preChecksResult: Record<string, { preCheckStatus: string; message: string }>;
  rebalanceSummaryResult: {
    serverInfo: { serverSegmentChangeInfo: Record<string, ServerChange> };
    segmentInfo: { totalSegmentsToBeMoved: number; totalSegmentsToBeDeleted: number; totalEstimatedDataToBeMovedInBytes: number };
  };
}

export interface TenantPlan { jobId: string | null; rebalanceTableResults: Record<string, Plan> }

interface Counts { additions: number; removals: number; bytes: number }

export interface Progress {
  total: Counts;
  remaining: Counts;
  converging: number;
  etaSeconds: { low: number; high: number } | null;
  waitingFor: { server: string; message: string } | null;
  stuck: boolean;
}

/** The options and their defaults come from the API description, so they cannot drift from the server's. */
export async function rebalanceOptions(): Promise<Option[]> {
  const { paths } = (await call("GET", "/openapi.json")) as unknown as { paths: Record<string, { post: { parameters: Option[] } }> };
  const managed = ["dryRun", "preChecks", "disableSummary", "verboseResult", "planId"];
  return paths["/tables/{tableName}/rebalance"]!.post.parameters.filter(({ name, schema }) => schema.default !== undefined && !managed.includes(name));
}

export async function rebalance(table: string, options: Record<string, Json>): Promise<Plan> {
  const query = new URLSearchParams(Object.entries(options).map(([name, value]) => [name, String(value)]));
  return (await call("POST", `/tables/${encodeURIComponent(table)}/rebalance?${query}`)) as unknown as Plan;
}

export async function rebalanceTenant(tenant: string, options: Record<string, Json>): Promise<TenantPlan> {
  return (await call("POST", `/tenants/${encodeURIComponent(tenant)}/rebalance`, options)) as unknown as TenantPlan;
}

export function hasMoves({ rebalanceSummaryResult: { segmentInfo } }: Plan): boolean {
  return segmentInfo.totalSegmentsToBeMoved + segmentInfo.totalSegmentsToBeDeleted > 0;
}

export async function rebalanceProgress(id: string): Promise<Progress> {
  return ((await call("GET", `/rebalanceStatus/${encodeURIComponent(id)}`)) as unknown as { progress: Progress }).progress;
}
