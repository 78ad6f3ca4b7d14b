import { call } from "./http";
import type { Json } from "./json";

export interface ClaimedNode { instance: string; nodeId: number; phase: string; waitingFor: string | null; healthy: boolean }

export interface Claim {
  claimId: string;
  reason: string;
  /** The job that holds it, and alone can end it. */
  jobId: string | null;
  drainJobId: string | null;
  zone: string | null;
  expiresAtMs: number | null;
  instances: ClaimedNode[];
}

export interface Verdict {
  claimId: string | null;
  approved: string[];
  draining: string[];
  denied: { instance: string; reason: string }[];
}

const path = (id: string): string => `/maintenance/claims/${encodeURIComponent(id)}`;

export async function claims(): Promise<Claim[]> {
  return ((await call("GET", "/maintenance/claims")) as unknown as { claims: Claim[] }).claims;
}

export async function beginClaim(request: Record<string, Json>): Promise<Verdict> {
  return (await call("POST", "/maintenance/claims", request)) as unknown as Verdict;
}

export async function renewClaim(id: string, request: Record<string, Json>): Promise<void> {
  await call("PUT", path(id), request);
}

/** Ends the claim for one node, or for all. */
export async function endClaim(id: string, node?: ClaimedNode): Promise<void> {
  await call("DELETE", path(id) + (node ? `?instances=${node.nodeId}` : ""));
}
