import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { tenants } from "../../data/cluster";
import { count, counted } from "../../data/format";
import { startMigration, type MigrationPlan } from "../../data/migrations";
import { useLoaded } from "../../ui/load";
import { Message } from "../../ui/message";
import { Failure } from "../../ui/notice";
import { PagedTable } from "../../ui/pager";
import { go } from "../../ui/route";
import { AdvancedFields, Fields } from "../form/fields";
import { PreviewForm } from "../form/preview_form";
import { changed, textOf, warningsOf, type Edits } from "../form/settings";
import { Names } from "./names";
import { advanced, MODE, PACE, selection } from "./settings";

export function MigrationForm(): JSX.Element {
  const { value, error } = useLoaded(tenants, "tenants");
  const [edits, setEdits] = useState<Edits>({});
  const mode = textOf(MODE, edits);
  const common = [MODE, ...selection(value?.all ?? []), ...PACE];
  const settings = [...common, ...advanced(mode)];
  const request = { ...changed(settings, edits), mode };
  const start = async (): Promise<undefined> => {
    const { jobId } = await startMigration(request);
    if (jobId) go("operations", "jobs", jobId);
  };
  return (
    <>
      {error && <Failure>{error}</Failure>}
      <PreviewForm
        inputs={request} warnings={warningsOf(settings, edits)} verb="Start the migration" start={start}
        preview={() => startMigration({ ...request, dryRun: true })} canStart={(plan) => plan.hosts > 0} show={(plan) => <Waves plan={plan} />}
      >
        <p><Message text="The cluster decides which hosts go when. After the start, run `gamay migrate work --exec COMMAND` to change them." /></p>
        <Fields settings={common} edits={edits} onChange={setEdits} />
        <AdvancedFields settings={advanced(mode)} edits={edits} onChange={setEdits} />
      </PreviewForm>
    </>
  );
}

function Waves({ plan: { hosts, waves, warnings } }: { plan: MigrationPlan }): JSX.Element {
  return (
    <>
      <h2>{counted(hosts, "host")} in {counted(waves.length, "wave")}, if nothing fails</h2>
      {warnings.map((warning) => <p key={warning} class="health-warn">Warning: <Message text={warning} /></p>)}
      {waves.length > 0 && (
        <PagedTable label="Waves" rows={waves} head={<><th>Wave</th><th>Zone</th><th class="number">Nodes</th><th class="number">Canaries</th><th>Names</th></>}>
          {({ wave, zone, canaries, instances }) => (
            <tr key={wave}>
              <td>{wave}</td>
              <td class="nowrap">{zone}</td>
              <td class="number">{count(instances.length)}</td>
              <td class="number">{count(canaries)}</td>
              <td class="prose"><Names names={instances} /></td>
            </tr>
          )}
        </PagedTable>
      )}
    </>
  );
}
