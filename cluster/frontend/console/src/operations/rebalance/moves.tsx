import type { JSX } from "preact";
import { bytes, count } from "../../data/format";
import { isFinished, type Job } from "../../data/jobs";
import { rebalanceProgress } from "../../data/rebalance";
import { span } from "../../data/times";
import { Facts } from "../../ui/facts";
import { useLoaded } from "../../ui/load";
import { Failure } from "../../ui/notice";

/** The progress of one table's rebalance. */
export function Moves({ job }: { job: Job }): JSX.Element | null {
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
    "Time left": running && eta ? `${span(eta.low * 1000)} to ${span(eta.high * 1000)}` : "–",
  };
  return (
    <>
      <Facts facts={facts} />
      {running && value.stuck && waitingFor && <Failure>{`Stuck on ${waitingFor.server}: ${waitingFor.message}`}</Failure>}
    </>
  );
}
