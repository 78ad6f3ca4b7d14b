import { useEffect, useRef } from "preact/hooks";
import { jobDetails, type JobDetails, type JobEvent } from "../../data/jobs";
import type { MigratedHost, Migration } from "../../data/migrations";
import { useLoaded } from "../../ui/load";

/**
 * The phase changes of these hosts, by instance. They are in the history of each tenant's job. A fleet has hundreds of
 * those, so only the ones that are shown and have changed are fetched.
 */
export function useHistories(migration: Migration, hosts: MigratedHost[]): { events: Map<string, JobEvent[]>; error: string | undefined } {
  const known = useRef(new Map<string, JobDetails>()).current;
  const titles = new Set(hosts.map(({ tenant }) => `Migrate ${tenant}`));
  const wanted = migration.children.filter(({ title }) => titles.has(title));
  const { error, again } = useLoaded(async () => {
    const stale = wanted.filter(({ jobId, updatedAtMs }) => (known.get(jobId)?.updatedAtMs ?? 0) < updatedAtMs);
    await Promise.all(stale.map(async ({ jobId }) => known.set(jobId, await jobDetails(jobId))));
  }, migration.jobId);
  useEffect(again, [migration, wanted.map(({ jobId }) => jobId).join()]);
  const recorded = wanted.flatMap(({ jobId }) => known.get(jobId)?.history ?? []);
  // A phase change is recorded as "INSTANCE PHASE".
  return { events: Map.groupBy(recorded, ({ text }) => text.split(" ", 1)[0] ?? ""), error };
}
