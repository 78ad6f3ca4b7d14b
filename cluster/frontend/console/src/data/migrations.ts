import { call } from "./http";
import type { JobDetails } from "./jobs";
import type { Json } from "./json";

export interface MigratedHost {
  instance: string;
  nodeId: number;
  hostId?: string;
  tenant: string;
  zone: string;
  phase: string;
  sinceMs: number | null;
  wave: number | null;
  rollback: boolean;
  replacement: string | null;
  /** False while another failure suspends its claim; null without a claim. */
  mayStop?: boolean | null;
  message: string;
  checks: { name: string; outcome: string; detail: string }[];
}

export interface Migration extends JobDetails {
  options: Record<string, Json>;
  rollback: boolean;
  wave: number;
  hosts: MigratedHost[];
}

export interface MigrationPlan {
  jobId: string | null;
  hosts: number;
  waves: { wave: number; zone: string; canaries: number; instances: string[] }[];
  warnings: string[];
}

export const isSettled = (host: MigratedHost): boolean => ["done", "replaced", "skipped"].includes(host.phase);

export async function migration(id: string): Promise<Migration> {
  return (await call("GET", `/migrations/${encodeURIComponent(id)}`)) as unknown as Migration;
}

export async function startMigration(request: Record<string, Json>): Promise<MigrationPlan> {
  return (await call("POST", "/migrations", request)) as unknown as MigrationPlan;
}
