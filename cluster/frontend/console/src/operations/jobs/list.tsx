import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count } from "../../data/format";
import { elapsedMs, isFinished, jobs, type Job } from "../../data/jobs";
import { clock, span } from "../../data/times";
import { Filter, matches, Search } from "../../ui/filters";
import { useLoaded } from "../../ui/load";
import { Message } from "../../ui/message";
import { Failure } from "../../ui/notice";
import { PagedTable } from "../../ui/pager";
import { link } from "../../ui/route";
import { Status } from "../../ui/status";

const KINDS: Record<string, string> = {
  rebalance: "table rebalance",
  "rebalance-tables": "multi-table rebalance",
  relocation: "tier relocation",
  tenantMigration: "tenant migration",
};
const kindOf = (job: Job): string => KINDS[job.kind] ?? job.kind;
const statusOf = (job: Job): string => job.status.toLowerCase();

export function AllJobs(): JSX.Element {
  const { value, error } = useLoaded(jobs, "jobs", 2000);
  return (
    <>
      {error && <Failure>{error}</Failure>}
      {value && (value.length > 0 ? <JobList title="Jobs" jobs={value} /> : <p class="card nothing">No rebalance, decommission or migration has run yet.</p>)}
    </>
  );
}

/** Unfinished jobs come first. */
export function JobList({ title, jobs }: { title: string; jobs: Job[] }): JSX.Element {
  const [search, setSearch] = useState("");
  const [kind, setKind] = useState("");
  const [status, setStatus] = useState("");
  const found = jobs.filter((job) => (!kind || kindOf(job) === kind) && (!status || statusOf(job) === status) && matches(search, job.jobId, job.title, job.message));
  return (
    <>
      <header class="inline-row">
        <h2 class="list-title">{title}</h2>
        {jobs.length > 1 && (
          <>
            <Search label="ID, title or message" value={search} onChange={setSearch} />
            <Filter label="Kind" value={kind} values={jobs.map(kindOf)} onChange={setKind} />
            <Filter label="Status" value={status} values={jobs.map(statusOf)} onChange={setStatus} />
          </>
        )}
      </header>
      <PagedTable
        label={title} rows={found.sort((a, b) => Number(isFinished(a)) - Number(isFinished(b)))} filter={`${search}/${kind}/${status}`}
        head={<><th>ID</th><th>Job</th><th>Status</th><th>Progress</th><th>Started</th><th class="number">Duration</th></>}
      >
        {(job) => (
          <tr key={job.jobId}>
            <td class="mono nowrap">{job.jobId}</td>
            <td class="prose"><a href={link("operations", "jobs", job.jobId)}>{job.title}</a><p class="muted"><Message text={job.message} /></p></td>
            <td><Status value={job.status} /></td>
            <td class="nowrap">{count(job.done)} of {count(job.total)}<JobProgress job={job} /></td>
            <td class="muted nowrap">{clock(job.createdAtMs)}</td>
            <td class="number nowrap">{span(elapsedMs(job))}</td>
          </tr>
        )}
      </PagedTable>
    </>
  );
}

export function JobProgress({ job }: { job: Job }): JSX.Element {
  return <progress class="job-progress" aria-label={job.title} max={job.total || 1} value={job.done} />;
}
