import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { clusterStatus } from "../data/cluster";
import { bytes, count, counted } from "../data/format";
import { rebalance, rebalanceOptions, type Option, type Plan } from "../data/rebalance";
import { useAction } from "../ui/action";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { go } from "../ui/route";
import { Status } from "../ui/status";

const COMMON = ["includeConsuming", "batchSizePerServer", "lowDiskMode", "downtime"];
const WARNINGS: Record<string, string> = {
  "downtime=true": "Queries can fail until the new replicas are loaded.",
  "allowPeerDownloadDataLoss=true": "The only copy of a segment can be deleted.",
  "bootstrap=true": "Most of the table is copied, even if it is balanced.",
  "lowDiskMode=true": "Segments can have fewer replicas while they move.",
  "bestEfforts=true": "The job can end with the table still unbalanced.",
  "force=true": "Disks can fill up, and segments can span fewer zones.",
  "batchSizePerServer=-1": "Each server gets all its segments at once.",
  "includeConsuming=false": "Stream partitions stay on servers that you may want to remove.",
  "minimizeDataMovement=DISABLE": "Far more data can move than is needed.",
};

export function RebalanceForm(): JSX.Element {
  const { value, error } = useLoaded(() => Promise.all([clusterStatus(), rebalanceOptions()]), "form");
  const [table, setTable] = useState("");
  const [options, setOptions] = useState<Record<string, string>>({});
  const [preview, setPreview] = useState<{ inputs: string; plan: Plan }>();
  const action = useAction();
  const inputs = JSON.stringify([table, options]);
  const plan = preview?.inputs === inputs ? preview.plan : undefined;
  const moves = plan?.rebalanceSummaryResult.segmentInfo;
  const failure = action.error ?? error;
  const fields = (common: boolean): JSX.Element[] | undefined => value?.[1].filter(({ name }) => COMMON.includes(name) === common).map((option) => (
    <Field key={option.name} option={option} value={options[option.name] ?? String(option.schema.default)} onChange={(text) => setOptions({ ...options, [option.name]: text })} />
  ));
  const start = async ({ planId }: Plan): Promise<void> => {
    const started = await rebalance(table, { ...options, planId });
    if (started.jobId) go("operations", "jobs", started.jobId);
    else setPreview({ inputs, plan: started });
  };
  return (
    <div class="panels">
      <h1>Rebalance a table</h1>
      <section class="card panel panels">
        <select class="field" aria-label="Table" value={table} onChange={(event) => setTable(event.currentTarget.value)}>
          <option value="">Choose a table</option>
          {value?.[0].tables.map((one) => <option key={one.table}>{one.table}</option>)}
        </select>
        <p class="muted">With the defaults, new replicas serve before old ones are released. The preview changes nothing.</p>
        <div class="rebalance-options">{fields(true)}</div>
        <details><summary>Advanced options</summary><div class="rebalance-options">{fields(false)}</div></details>
      </section>
      <div class="inline-row">
        <button class="button" disabled={!table || action.busy} onClick={() => action.run(async () => setPreview({ inputs, plan: await rebalance(table, { ...options, dryRun: "true" }) }))}>Preview</button>
        <button class="button primary" disabled={action.busy || !moves || moves.totalSegmentsToBeMoved + moves.totalSegmentsToBeDeleted === 0} onClick={() => plan && action.run(() => start(plan))}>Start this plan</button>
      </div>
      {failure && <Failure>{failure}</Failure>}
      {plan && <Preview plan={plan} />}
    </div>
  );
}

function Field({ option: { name, description, schema }, value, onChange }: { option: Option; value: string; onChange: (text: string) => void }): JSX.Element {
  const warning = WARNINGS[`${name}=${value}`];
  return (
    <div>
      <label class="inline-row">
        <strong>{name}</strong>
        {schema.type === "boolean"
          ? <input type="checkbox" checked={value === "true"} onChange={(event) => onChange(String(event.currentTarget.checked))} />
          : <input class="field" value={value} onInput={(event) => onChange(event.currentTarget.value.toUpperCase())} />}
      </label>
      <p class="muted">{description}. Default: {String(schema.default)}.</p>
      {warning && <p class="health-warn" role="status">Warning: {warning}</p>}
    </div>
  );
}

function Preview({ plan }: { plan: Plan }): JSX.Element {
  const { serverInfo, segmentInfo } = plan.rebalanceSummaryResult;
  const servers = Object.entries(serverInfo.serverSegmentChangeInfo);
  const most = Math.max(1, ...servers.flatMap(([, server]) => [server.totalSegmentsBeforeRebalance, server.totalSegmentsAfterRebalance]));
  const bar = (segments: number, tone: string): JSX.Element => <i class={tone} style={{ width: `${(100 * segments) / most}%` }} />;
  return (
    <section class="card panel panels" aria-label="Plan">
      <h2>{counted(segmentInfo.totalSegmentsToBeMoved, "replica")} to copy ({bytes(segmentInfo.totalEstimatedDataToBeMovedInBytes)}), {count(segmentInfo.totalSegmentsToBeDeleted)} to release</h2>
      <p class="muted">Segments before (upper bar) and after (lower bar): ■ kept <span class="health-warn">■ released</span> <span class="health-good">■ added</span></p>
      {servers.map(([name, server]) => (
        <div key={name} class="host-row">
          <div><span class="mono">{name}</span><p class="muted">Zone {server.zone} · {count(server.totalSegmentsBeforeRebalance)} → {count(server.totalSegmentsAfterRebalance)}</p></div>
          <div role="img" aria-label={`${server.segmentsAdded} added, ${server.segmentsDeleted} released`}>
            <div class="host-bar">{bar(server.segmentsUnchanged, "muted")}{bar(server.segmentsDeleted, "health-warn")}</div>
            <div class="host-bar">{bar(server.segmentsUnchanged, "muted")}{bar(server.segmentsAdded, "health-good")}</div>
          </div>
        </div>
      ))}
      <h2>Pre-checks</h2>
      <ul>{Object.entries(plan.preChecksResult).map(([name, check]) => <li key={name}><Status value={check.preCheckStatus} /> {name}: <span class="muted">{check.message}</span></li>)}</ul>
    </section>
  );
}
