/** Jobs, migrations and maintenance claims. */
import { call } from "./http";

export interface Job {
  jobId: string;
  parentId: string | null;
  kind: string;
  title: string;
  status: string;
  message: string;
  done: number;
  total: number;
  createdAtMs: number;
  updatedAtMs: number;
}

export interface JobEvent { timeMs: number; text: string }
export interface JobDetails extends Job { children: Job[]; history: JobEvent[] }

export interface MigratedHost {
  instance: string;
  zone: string;
  phase: string;
  sinceMs: number | null;
  wave: number | null;
  message: string;
  checks: { name: string; outcome: string; detail: string }[];
}

export interface Claim {
  reason: string;
  expiresAtMs: number | null;
  instances: { nodeId: number; phase: string; waitingFor: string | null }[];
}

export const isFinished = (job: Job): boolean => ["DONE", "FAILED", "CANCELLED"].includes(job.status);

export async function jobs(): Promise<Job[]> {
  const all = (await call("GET", "/jobs")) as unknown as { jobs: Job[] };
  return all.jobs.filter((job) => job.parentId === null).sort((a, b) => b.createdAtMs - a.createdAtMs);
}

export async function jobDetails(id: string): Promise<JobDetails> {
  return (await call("GET", `/jobs/${encodeURIComponent(id)}`)) as unknown as JobDetails;
}

export async function controlJob(id: string, action: string): Promise<void> {
  await call("POST", `/jobs/${encodeURIComponent(id)}/${action}`);
}

export async function migration(id: string): Promise<{ hosts: MigratedHost[]; events: JobEvent[] }> {
  const { hosts, children } = (await call("GET", `/migrations/${encodeURIComponent(id)}`)) as unknown as JobDetails & { hosts: MigratedHost[] };
  const tenants = await Promise.all(children.map((child) => jobDetails(child.jobId)));
  // The history omits the phases before an executor takes a host.
  const waiting = hosts.flatMap(({ instance, phase, sinceMs }) => (sinceMs && ["pending", "draining", "offered"].includes(phase) ? [{ timeMs: sinceMs, text: `${instance} ${phase}` }] : []));
  return { hosts, events: [...tenants.flatMap((tenant) => tenant.history), ...waiting] };
}

export async function claims(): Promise<Claim[]> {
  return ((await call("GET", "/maintenance/claims")) as unknown as { claims: Claim[] }).claims;
}
