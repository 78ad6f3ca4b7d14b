import type { JSX } from "preact";
import { bytes, count, duration } from "../data/format";
import { controlJob, isFinished, jobDetails, type Job } from "../data/jobs";
import { rebalanceProgress } from "../data/rebalance";
import { useAction } from "../ui/action";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { link } from "../ui/route";
import { Status } from "../ui/status";
import { clock, Timeline } from "./timeline";

const ACTIONS: Record<string, string[]> = {
  RUNNING: ["Pause", "Cancel"],
  PAUSED: ["Resume", "Cancel"],
  HALTED: ["Retry", "Resume", "Cancel"],
  FAILED: ["Retry"],
  CANCELLED: ["Resume"],
};

export function JobList({ jobs }: { jobs: Job[] }): JSX.Element {
  return (
    <ul class="card panel panels">
      {jobs.map((job) => (
        <li key={job.jobId} class="host-row">
          <div><a href={link("operations", "jobs", job.jobId)}>{job.title}</a><p class="muted">{clock(job.createdAtMs)}</p></div>
          <JobState job={job} />
        </li>
      ))}
    </ul>
  );
}

function JobState({ job }: { job: Job }): JSX.Element {
  return <div><Status value={job.status} /> {job.message}<progress class="job-progress" aria-label={job.title} max={job.total || 1} value={job.done} /></div>;
}

export function JobPage({ id }: { id: string }): JSX.Element {
  const { value: job, error, again } = useLoaded(() => jobDetails(id), id, 1000);
  const action = useAction();
  const failure = action.error ?? error;
  return (
    <div class="panels">
      <header class="inline-row">
        <h1 class="grow">Job: {job?.title ?? id}</h1>
        {job?.parentId === null && ACTIONS[job.status]?.map((name) => (
          <button key={name} class="button" disabled={action.busy} onClick={() => action.run(() => controlJob(id, name.toLowerCase()).then(again))}>{name}</button>
        ))}
      </header>
      {failure && <Failure>{failure}</Failure>}
      {job && (
        <>
          <JobState job={job} />
          {["rebalance", "relocation"].includes(job.kind) && <Moves job={job} />}
          {job.kind === "migration" && <Timeline job={job} />}
          {job.children.length > 0 && <JobList jobs={job.children} />}
          <h2>History of {id}</h2>
          <ol class="card panel">{job.history.map((event, i) => <li key={i}><span class="muted mono">{clock(event.timeMs)}</span> {event.text}</li>)}</ol>
        </>
      )}
    </div>
  );
}

function Moves({ job }: { job: Job }): JSX.Element | null {
  const { value, error } = useLoaded(() => rebalanceProgress(job.jobId), job.jobId, isFinished(job) ? undefined : 1000);
  if (error) return <Failure>{error}</Failure>;
  if (!value) return null;
  const { total, remaining, etaSeconds: eta, waitingFor } = value;
  const running = job.status === "RUNNING";
  const facts = {
    "Replicas copied": `${count(total.additions - remaining.additions)} of ${count(total.additions)}`,
    Released: `${count(total.removals - remaining.removals)} of ${count(total.removals)}`,
    Data: `${bytes(total.bytes - remaining.bytes)} of ${bytes(total.bytes)}`,
    "Yet to converge": count(value.converging),
    "Time left": running && eta ? `${duration(eta.low * 1000)} to ${duration(eta.high * 1000)}` : "–",
  };
  return (
    <>
      <dl class="table-facts">{Object.entries(facts).map(([name, text]) => <div key={name}><dt>{name}</dt><dd>{text}</dd></div>)}</dl>
      {running && value.stuck && waitingFor && <Failure>Stuck on {waitingFor.server}: {waitingFor.message}</Failure>}
    </>
  );
}
