import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count } from "../../data/format";
import { controlJob, elapsedMs, jobDetails, type Job, type JobEvent } from "../../data/jobs";
import { clock, span } from "../../data/times";
import { useAction } from "../../ui/action";
import { Confirm } from "../../ui/confirm";
import { Facts } from "../../ui/facts";
import { useLoaded } from "../../ui/load";
import { Message } from "../../ui/message";
import { Failure } from "../../ui/notice";
import { PagedTable } from "../../ui/pager";
import { link } from "../../ui/route";
import { Status } from "../../ui/status";
import { MigrationView } from "../migration/view";
import { Moves } from "../rebalance/moves";
import { JobList, JobProgress } from "./list";

const ACTIONS: Record<string, string[]> = {
  RUNNING: ["Pause", "Cancel"],
  PAUSED: ["Resume", "Cancel"],
  HALTED: ["Retry", "Cancel"],
  FAILED: ["Retry"],
  CANCELLED: ["Resume"],
};

export function JobPage({ id }: { id: string }): JSX.Element {
  const { value: job, error, again } = useLoaded(() => jobDetails(id), id, 1000);
  return (
    <>
      {error && <Failure>{error}</Failure>}
      {job && (
        <>
          <section class="card panel panels" aria-label="Job">
            <h2 class="job-title">{job.title}</h2>
            <Facts facts={{ ID: id, Started: clock(job.createdAtMs), Duration: span(elapsedMs(job)), Progress: `${count(job.done)} of ${count(job.total)}` }} />
            <div><Status value={job.status} /> <Message text={job.message} /><JobProgress job={job} /></div>
            {job.parentId !== null && <p>Part of <a href={link("operations", "jobs", job.parentId)}>{job.parentId}</a></p>}
            {["rebalance", "relocation"].includes(job.kind) && <Moves job={job} />}
          </section>
          {job.kind === "migration" ? <MigrationView job={job} onChange={again} /> : job.parentId === null && <Controls job={job} onChange={again} />}
          {job.children.length > 0 && <JobList title="Child jobs" jobs={job.children} />}
          <History events={job.history} />
        </>
      )}
    </>
  );
}

function Controls({ job, onChange }: { job: Job; onChange: () => void }): JSX.Element | null {
  const [cancelling, setCancelling] = useState(false);
  const { busy, error, run } = useAction();
  const send = (name: string): Promise<void> => controlJob(job.jobId, name.toLowerCase()).then(onChange);
  const names = ACTIONS[job.status];
  if (!names) return null;
  return (
    <>
      <div class="inline-row">
        {names.map((name) => <button key={name} class="button" disabled={busy} onClick={() => (name === "Cancel" ? setCancelling(true) : run(() => send(name)))}>{name}</button>)}
      </div>
      {error && <Failure>{error}</Failure>}
      {cancelling && (
        <Confirm title={`Cancel ${job.jobId}?`} verb="Cancel the job" action={() => send("Cancel")} onClose={() => setCancelling(false)}>
          <p>What the job has done stays done. You can resume it later.</p>
        </Confirm>
      )}
    </>
  );
}

function History({ events }: { events: JobEvent[] }): JSX.Element {
  return (
    <>
      <h2>History</h2>
      <PagedTable label="History" rows={events.toReversed()} head={<><th>Time</th><th>Event, newest first</th></>}>
        {(event) => <tr><td class="muted nowrap event-time">{clock(event.timeMs)}</td><td class="prose"><Message text={event.text} /></td></tr>}
      </PagedTable>
    </>
  );
}
