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

export const isFinished = (job: Job): boolean => ["DONE", "FAILED", "CANCELLED"].includes(job.status);

export const elapsedMs = (job: Job): number => Math.max(job.updatedAtMs, isFinished(job) ? 0 : Date.now()) - job.createdAtMs;

export async function jobs(): Promise<Job[]> {
  const all = (await call("GET", "/jobs")) as unknown as { jobs: Job[] };
  return all.jobs.filter((job) => job.parentId === null).sort((a, b) => b.createdAtMs - a.createdAtMs);
}

export async function jobDetails(id: string): Promise<JobDetails> {
  return (await call("GET", `/jobs/${encodeURIComponent(id)}`)) as unknown as JobDetails;
}

export async function controlJob(id: string, action: string, parameters: Record<string, string> = {}): Promise<void> {
  const query = String(new URLSearchParams(parameters));
  await call("POST", `/jobs/${encodeURIComponent(id)}/${action}${query && `?${query}`}`);
}
