import type { JSX } from "preact";
import { duration } from "../data/format";
import { isFinished, migration, type Job } from "../data/jobs";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { Status } from "../ui/status";

const HOSTS_SHOWN = 500;
const PHASES = ["draining", "offered", "running", "returning", "moving", "validating", "failed", "retiring", "replacing"];
const colorOf = (phase: string): string => (PHASES.includes(phase) ? `var(--series-${PHASES.indexOf(phase) + 1}, var(--text))` : "transparent");

export const clock = (ms: number): string => `${new Date(ms).toISOString().slice(0, 19).replace("T", " ")} UTC`;

/** The phases of each host on a shared time axis. */
export function Timeline({ job }: { job: Job }): JSX.Element {
  const { value, error } = useLoaded(() => migration(job.jobId), job.jobId, isFinished(job) ? undefined : 2000);
  const end = Math.max(job.updatedAtMs, isFinished(job) ? 0 : Date.now());
  const width = (ms: number): string => `${(100 * ms) / Math.max(1, end - job.createdAtMs)}%`;
  // A phase change is recorded as "INSTANCE PHASE".
  const byHost = Map.groupBy(value?.events ?? [], (event) => event.text.split(" ")[0]);
  const all = value?.hosts ?? [];
  const hosts = all.length > HOSTS_SHOWN ? all.filter((host) => host.phase !== "done").slice(0, HOSTS_SHOWN) : all;
  return (
    <section class="card panel panels" aria-label="Timeline">
      <h2>Timeline: {duration(end - job.createdAtMs)} from {clock(job.createdAtMs)}</h2>
      {error && <Failure>{error}</Failure>}
      <p class="inline-row">{PHASES.map((phase) => <span key={phase}><span aria-hidden="true" style={{ color: colorOf(phase) }}>■</span> {phase}</span>)}</p>
      {hosts.length < all.length && <p class="muted">Showing {hosts.length} unfinished hosts of {all.length}.</p>}
      {hosts.map((host) => (
        <div key={host.instance} class="host-row">
          <div><span class="mono">{host.instance}</span><p class="muted">{host.wave && `Wave ${host.wave} · `}Zone {host.zone} · <Status value={host.phase} /></p></div>
          <div>
            <div class="host-bar">
              {byHost.get(host.instance)?.map(({ text, timeMs }, i, events) => {
                const ms = (events[i + 1]?.timeMs ?? end) - timeMs;
                const style = { color: colorOf(text.split(/[ :]/)[1] ?? ""), width: width(ms), marginLeft: width(i === 0 ? timeMs - job.createdAtMs : 0) };
                return <i key={i} title={`${text} (${duration(ms)})`} style={style} />;
              })}
            </div>
            <p>{host.message}</p>
            {host.checks.length > 0 && <details><summary>Checks</summary>{host.checks.map((check) => <p key={check.name}><Status value={check.outcome} /> {check.name}: {check.detail}</p>)}</details>}
          </div>
        </div>
      ))}
    </section>
  );
}
