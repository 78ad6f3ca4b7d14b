import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { clusterStatus } from "../../data/cluster";
import { hasMoves, rebalance, type Plan } from "../../data/rebalance";
import { useLoaded } from "../../ui/load";
import { Failure } from "../../ui/notice";
import { go, route } from "../../ui/route";
import { AdvancedFields, Fields } from "../form/fields";
import { PreviewForm } from "../form/preview_form";
import { changed, warningsOf, type Edits, type Setting } from "../form/settings";
import { TablePlan } from "./plan";
import { rebalanceSettings } from "./settings";

export function TableRebalanceForm(): JSX.Element | null {
  const { value, error } = useLoaded(() => Promise.all([clusterStatus(), rebalanceSettings()]), "form");
  const [edits, setEdits] = useState<Edits>({ table: route.get().query.get("table") ?? "" });
  if (!value) return error ? <Failure>{error}</Failure> : null;
  const [{ tables }, { common, advanced }] = value;
  const choice: Setting = {
    name: "table", label: "Table", initial: "", required: true, help: "With the defaults, new replicas serve before old ones are released.",
    choices: [["", "Choose a table"], ...tables.map(({ table }): [string, string] => [table, table])],
  };
  const table = edits["table"] ?? "";
  const settings = [...common, ...advanced];
  const options = changed(settings, edits);
  const start = async ({ planId }: Plan): Promise<Plan | undefined> => {
    const started = await rebalance(table, { ...options, planId });
    if (!started.jobId) return started;
    go("operations", "jobs", started.jobId);
  };
  return (
    <PreviewForm
      inputs={[table, options]} warnings={warningsOf(settings, edits)} verb="Start this plan" start={start}
      preview={() => rebalance(table, { ...options, dryRun: true })} canStart={(plan) => hasMoves(plan) && plan.status !== "FAILED"} show={(plan) => <TablePlan plan={plan} />}
    >
      <Fields settings={[choice, ...common]} edits={edits} onChange={setEdits} />
      <AdvancedFields settings={advanced} edits={edits} onChange={setEdits} />
    </PreviewForm>
  );
}
