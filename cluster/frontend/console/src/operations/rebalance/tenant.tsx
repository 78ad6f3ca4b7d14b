import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { tenants } from "../../data/cluster";
import { count, counted } from "../../data/format";
import { hasMoves, rebalanceTenant, type Plan, type TenantPlan } from "../../data/rebalance";
import { Dialog } from "../../ui/dialog";
import { useLoaded } from "../../ui/load";
import { Message } from "../../ui/message";
import { Failure } from "../../ui/notice";
import { PagedTable } from "../../ui/pager";
import { go } from "../../ui/route";
import { AdvancedFields, Fields } from "../form/fields";
import { PreviewForm } from "../form/preview_form";
import { changed, warningsOf, type Edits, type Setting } from "../form/settings";
import { PreChecks, TablePlan, totals } from "./plan";
import { rebalanceSettings } from "./settings";

const PARALLELISM: Setting = { name: "degreeOfParallelism", label: "Tables at a time", initial: 1, min: 1, max: 64 };
const SELECTION: Setting[] = [
  { name: "includeTables", label: "Only these tables", initial: [], help: "Separate names with commas or spaces. Empty means all." },
  { name: "excludeTables", label: "Leave out these tables", initial: [] },
  { name: "parallelBlacklist", label: "Tables that move alone", initial: [], help: "No other table moves at the same time." },
];

const isRefused = (plan: Plan): boolean => hasMoves(plan) && plan.status === "FAILED";

export function TenantRebalanceForm(): JSX.Element | null {
  const { value, error } = useLoaded(() => Promise.all([tenants(), rebalanceSettings()]), "form");
  const [edits, setEdits] = useState<Edits>({});
  if (!value) return error ? <Failure>{error}</Failure> : null;
  const [{ servers }, { common, advanced }] = value;
  const choice: Setting = {
    name: "tenant", label: "Tenant", initial: "", required: true, help: "With the defaults, new replicas serve before old ones are released.",
    choices: [["", "Choose a tenant"], ...servers.map((name): [string, string] => [name, name])],
  };
  const tenant = edits["tenant"] ?? "";
  const settings = [PARALLELISM, ...SELECTION, ...common, ...advanced];
  const options = changed(settings, edits);
  const canStart = ({ rebalanceTableResults: tables }: TenantPlan): boolean => Object.values(tables).some(hasMoves) && !Object.values(tables).some(isRefused);
  const start = async (): Promise<TenantPlan | undefined> => {
    const started = await rebalanceTenant(tenant, options);
    if (!started.jobId) return started;
    go("operations", "jobs", started.jobId);
  };
  return (
    <PreviewForm
      inputs={[tenant, options]} warnings={warningsOf(settings, edits)} verb="Start the rebalance" start={start} canStart={canStart}
      preview={() => rebalanceTenant(tenant, { ...options, dryRun: true })} show={(plan) => <Tables plans={plan.rebalanceTableResults} />}
    >
      <Fields settings={[choice, PARALLELISM, ...common]} edits={edits} onChange={setEdits} />
      <AdvancedFields settings={[...SELECTION, ...advanced]} edits={edits} onChange={setEdits} />
    </PreviewForm>
  );
}

function Tables({ plans }: { plans: Record<string, Plan> }): JSX.Element {
  const [opened, setOpened] = useState<[string, Plan]>();
  const all = Object.values(plans);
  const refused = all.filter(isRefused).length;
  const rank = (plan: Plan): number => Number(isRefused(plan)) + Number(hasMoves(plan));
  if (all.length === 0) return <p class="card nothing">No table of this tenant is selected.</p>;
  return (
    <>
      <h2>{count(all.filter(hasMoves).length)} of {counted(all.length, "table")} to rebalance: {totals(all)}</h2>
      <p class="muted">Each table is planned again when its turn comes, so the moves can differ if the cluster changes.</p>
      {refused > 0 && <Failure>A pre-check refuses {counted(refused, "table")}. Fix the cause, or leave them out under Advanced options.</Failure>}
      <PagedTable label="Tables" rows={Object.entries(plans).sort(([, a], [, b]) => rank(b) - rank(a))} head={<><th>Table</th><th>Moves</th><th>Pre-checks</th></>}>
        {([name, plan]) => {
          const findings = Object.entries(plan.preChecksResult).filter(([, check]) => check.preCheckStatus !== "PASS");
          return (
            <tr key={name}>
              <td><button class="as-link" onClick={() => setOpened([name, plan])}>{name}</button></td>
              <td class="prose">{hasMoves(plan) ? totals([plan]) : <Message text={plan.description} />}</td>
              <td class="prose">{findings.length > 0 ? <PreChecks checks={findings} /> : <span class="health-good">all pass</span>}</td>
            </tr>
          );
        }}
      </PagedTable>
      {opened && <Dialog title={opened[0]} wide onClose={() => setOpened(undefined)}><div class="scroll-y" tabIndex={0}><TablePlan plan={opened[1]} /></div></Dialog>}
    </>
  );
}
