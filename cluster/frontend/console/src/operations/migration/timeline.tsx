import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count } from "../../data/format";
import { elapsedMs, isFinished, type Job, type JobEvent } from "../../data/jobs";
import { isSettled, type MigratedHost, type Migration } from "../../data/migrations";
import { clock, span } from "../../data/times";
import { Filter, matches, Search } from "../../ui/filters";
import { Message } from "../../ui/message";
import { Failure } from "../../ui/notice";
import { usePage } from "../../ui/pager";
import { Status } from "../../ui/status";
import type { Request } from "./confirm";
import { useHistories } from "./histories";

const PHASES = ["draining", "offered", "running", "returning", "moving", "validating", "failed", "retiring", "replacing"];
const WAITS: Record<string, string> = { pending: "Waits for its wave", offered: "Waits for an executor" };

const colorOf = (phase: string): string => (PHASES.includes(phase) ? `var(--series-${PHASES.indexOf(phase) + 1}, var(--text))` : "transparent");
const phaseOf = (event: JobEvent): string => event.text.split(/[ :]/)[1] ?? "";
// While a host drains, that it may not stop yet is no news.
const isSuspended = (host: MigratedHost): boolean => host.mayStop === false && host.phase !== "draining";
const urgency = (host: MigratedHost): number => (host.phase === "failed" ? 3 : isSuspended(host) ? 2 : Number(PHASES.includes(host.phase)));

interface Lane { host: MigratedHost; events: JobEvent[] }
interface Axis { from: number; to: number }
interface Props { job: Job; migration: Migration; onRequest: (request: Request) => void }

/** The phases of each host on a shared time axis. Failed and active hosts come first. */
export function Timeline({ job, migration, onRequest }: Props): JSX.Element {
  const [search, setSearch] = useState("");
  const [zone, setZone] = useState("");
  const [phase, setPhase] = useState("");
  const all = migration.hosts;
  const found = all.filter((host) => (!zone || host.zone === zone) && (!phase || host.phase === phase) && matches(search, host.instance, host.hostId, host.tenant));
  const { rows, pager } = usePage("Timeline", found.sort((a, b) => urgency(b) - urgency(a)), `${search}/${zone}/${phase}`);
  const { events, error } = useHistories(migration, rows);
  const lanes = rows.map((host) => ({ host, events: withCurrentPhase(host, events.get(host.instance) ?? []) }));
  const axis = axisOf(job, lanes);
  return (
    <section class="card panel panels" aria-label="Timeline">
      <header class="inline-row">
        <h2 class="list-title">Timeline</h2>
        <Search label="Name, host or tenant" value={search} onChange={setSearch} />
        <Filter label="Zone" value={zone} values={all.map((host) => host.zone)} onChange={setZone} />
        <Filter label="Phase" value={phase} values={all.map((host) => host.phase)} onChange={setPhase} />
      </header>
      {error && <Failure>{error}</Failure>}
      {all.length > 1 && <Zones hosts={all} />}
      <p class="inline-row">{PHASES.map((one) => <span key={one}><i class="swatch" style={{ color: colorOf(one) }} />{one}</span>)}</p>
      {lanes.some((lane) => lane.events.length > 0) && (
        <div class="host-row with-actions"><span /><p class="time-axis muted"><span>{clock(axis.from)}</span><span>+ {span(axis.to - axis.from)}</span></p></div>
      )}
      {lanes.map((lane) => <HostRow key={lane.host.nodeId} job={job} migration={migration} lane={lane} axis={axis} onRequest={onRequest} />)}
      {rows.length === 0 && <p class="nothing">Nothing matches.</p>}
      {pager}
    </section>
  );
}

/** The history omits the phases before an executor takes a host, and may not have loaded yet. */
function withCurrentPhase({ instance, phase, sinceMs }: MigratedHost, recorded: JobEvent[]): JobEvent[] {
  const last = recorded.at(-1);
  if (sinceMs === null || (last && (phaseOf(last) === phase || last.timeMs > sinceMs))) return recorded;
  return [...recorded, { timeMs: sinceMs, text: `${instance} ${phase}` }];
}

/** Covers only the hosts that are shown. On the axis of a migration that takes days, a wave would be a sliver. */
function axisOf(job: Job, lanes: Lane[]): Axis {
  const end = job.createdAtMs + elapsedMs(job);
  const begun = lanes.filter(({ events }) => events.length > 0);
  const from = Math.min(end, ...begun.map(({ events }) => events[0]?.timeMs ?? end));
  return { from, to: Math.max(from + 1, ...begun.map(({ host, events }) => (isSettled(host) ? events.at(-1)?.timeMs ?? end : end))) };
}

function Zones({ hosts }: { hosts: MigratedHost[] }): JSX.Element {
  const zones = [...Map.groupBy(hosts, (host) => host.zone)].sort(([a], [b]) => a.localeCompare(b));
  return (
    <div class="zone-progress">
      {zones.map(([zone, members]) => {
        const settled = members.filter(isSettled).length;
        const failed = members.filter((host) => host.phase === "failed").length;
        return (
          <label key={zone}>
            Zone {zone} <span class="muted">{count(settled)} of {count(members.length)}</span> {failed > 0 && <strong class="health-bad">{count(failed)} failed</strong>}
            <progress class="job-progress" max={members.length} value={settled} />
          </label>
        );
      })}
    </div>
  );
}

function HostRow({ job, migration, lane: { host, events }, axis, onRequest }: Props & { lane: Lane; axis: Axis }): JSX.Element {
  const { instance, phase } = host;
  const facts = [host.wave && `Wave ${host.wave}`, `Zone ${host.zone}`, host.hostId, host.tenant].filter(Boolean);
  const canSkip = !isFinished(job) && !isSettled(host) && phase !== "retiring";
  const canRetry = !["DONE", "CANCELLING"].includes(job.status) && (phase === "failed" || (phase === "skipped" && !migration.rollback));
  const note = host.message || (isFinished(job) || isSuspended(host) ? "" : WAITS[phase]);
  return (
    <div class="host-row with-actions">
      <div><span class="mono">{instance}</span><p class="muted host-facts">{facts.join(" · ")}</p></div>
      <div>
        <Bar events={events} axis={axis} />
        <p>
          <Status value={phase} /> {host.rollback && <><span class="tag">rollback</span>{" "}</>}
          {note && <Message text={note} />}{host.replacement && ` Replacement: ${host.replacement}`}
        </p>
        {isSuspended(host) && <p class="health-bad">Must not stop now: another failure suspends its claim.</p>}
        {host.checks.length > 0 && <details><summary>Checks</summary>{host.checks.map((check) => <p key={check.name}><Status value={check.outcome} /> {check.name}: <Message text={check.detail} /></p>)}</details>}
      </div>
      <div class="host-actions">
        {canRetry && <button class="as-link" aria-label={`Retry ${instance}`} onClick={() => onRequest({ action: "retry", host })}>Retry</button>}
        {canSkip && <button class="as-link" aria-label={`Skip ${instance}`} onClick={() => onRequest({ action: "skip", host })}>Skip</button>}
      </div>
    </div>
  );
}

function Bar({ events, axis: { from, to } }: { events: JobEvent[]; axis: Axis }): JSX.Element {
  const width = (ms: number): string => `${(100 * ms) / (to - from)}%`;
  return (
    <div class="host-bar">
      {events.map((event, i) => {
        const ms = Math.max(0, (events[i + 1]?.timeMs ?? to) - event.timeMs);
        const style = { color: colorOf(phaseOf(event)), width: width(ms), minWidth: "2px", marginLeft: width(i === 0 ? event.timeMs - from : 0) };
        return <i key={i} title={`${event.text} (${span(ms)})`} style={style} />;
      })}
    </div>
  );
}
