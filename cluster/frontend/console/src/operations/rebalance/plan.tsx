import type { JSX } from "preact";
import { bytes, count, counted } from "../../data/format";
import type { Plan, ServerChange } from "../../data/rebalance";
import { Message } from "../../ui/message";
import { Failure } from "../../ui/notice";
import { usePage } from "../../ui/pager";
import { Status } from "../../ui/status";

const CHECKS: Record<string, string> = {
  diskUtilizationDuringRebalance: "Disk space during the moves",
  diskUtilizationAfterRebalance: "Disk space afterwards",
  serverHealth: "Server health",
  zoneSpread: "Spread over zones",
  needsReloadStatus: "Indexes",
  upsertSnapshots: "Primary keys",
  rebalanceConfigOptions: "Options",
  isMinimizeDataMovement: "Data movement",
  replicaGroupsInfo: "Replica groups",
};

export function totals(plans: Plan[]): string {
  const sum = (key: keyof Plan["rebalanceSummaryResult"]["segmentInfo"]): number => plans.reduce((all, plan) => all + plan.rebalanceSummaryResult.segmentInfo[key], 0);
  return `${counted(sum("totalSegmentsToBeMoved"), "replica")} to copy (${bytes(sum("totalEstimatedDataToBeMovedInBytes"))}), ${count(sum("totalSegmentsToBeDeleted"))} to release`;
}

export function PreChecks({ checks }: { checks: [string, Plan["preChecksResult"][string]][] }): JSX.Element {
  return <ul>{checks.map(([name, check]) => <li key={name}><Status value={check.preCheckStatus} /> {CHECKS[name] ?? name}: <span class="muted"><Message text={check.message} /></span></li>)}</ul>;
}

/** One table's servers before and after, those that change most first. */
export function TablePlan({ plan }: { plan: Plan }): JSX.Element {
  const change = (server: ServerChange): number => server.segmentsAdded + server.segmentsDeleted;
  const servers = Object.entries(plan.rebalanceSummaryResult.serverInfo.serverSegmentChangeInfo).sort(([, a], [, b]) => change(b) - change(a));
  const { rows, pager } = usePage("Servers", servers);
  const most = servers.reduce((max, [, server]) => Math.max(max, server.totalSegmentsBeforeRebalance, server.totalSegmentsAfterRebalance), 1);
  const bar = (segments: number, tone: string): JSX.Element => <i class={tone} style={{ width: `${(100 * segments) / most}%` }} />;
  return (
    <section class="card panel panels" aria-label="Plan">
      <h2>{totals([plan])}</h2>
      {plan.status === "FAILED" && <Failure>{plan.description}</Failure>}
      {plan.status === "NO_OP" && <p><Message text={plan.description} /></p>}
      <p class="muted">Segments before (upper bar) and after (lower bar): ■ kept <span class="health-warn">■ released</span> <span class="health-good">■ added</span></p>
      {rows.map(([name, server]) => (
        <div key={name} class="host-row">
          <div><span class="mono">{name}</span><p class="muted">Zone {server.zone} · {count(server.totalSegmentsBeforeRebalance)} → {count(server.totalSegmentsAfterRebalance)}</p></div>
          <div role="img" aria-label={`${server.segmentsAdded} added, ${server.segmentsDeleted} released`}>
            <div class="host-bar">{bar(server.segmentsUnchanged, "muted")}{bar(server.segmentsDeleted, "health-warn")}</div>
            <div class="host-bar">{bar(server.segmentsUnchanged, "muted")}{bar(server.segmentsAdded, "health-good")}</div>
          </div>
        </div>
      ))}
      {pager}
      <h2>Pre-checks</h2>
      <PreChecks checks={Object.entries(plan.preChecksResult)} />
    </section>
  );
}
