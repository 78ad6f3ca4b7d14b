import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { beginClaim, type Verdict } from "../../data/claims";
import { count } from "../../data/format";
import { Message } from "../../ui/message";
import { PagedTable } from "../../ui/pager";
import { route } from "../../ui/route";
import { Fields } from "../form/fields";
import { PreviewForm } from "../form/preview_form";
import { changed, warningsOf, type Edits } from "../form/settings";
import { CLAIM_SETTINGS } from "./settings";

/** `active` are the ids of the claims that exist. */
export function ClaimForm({ active, onClaimed }: { active: string[]; onClaimed: () => void }): JSX.Element {
  const [edits, setEdits] = useState<Edits>({ instances: route.get().query.get("hosts") ?? "" });
  const request = changed(CLAIM_SETTINGS, edits);
  // The verdict on a claim that has ended must not read as a permission.
  const show = (verdict: Verdict): JSX.Element => (verdict.claimId && !active.includes(verdict.claimId) ? <></> : <Outcome verdict={verdict} />);
  return (
    <PreviewForm
      inputs={request} warnings={warningsOf(CLAIM_SETTINGS, edits)} verb="Begin the claim" show={show}
      preview={() => beginClaim({ ...request, dryRun: true })} start={() => beginClaim(request).finally(onClaimed)}
      canStart={({ approved, draining }) => approved.length + draining.length > 0}
    >
      <Fields settings={CLAIM_SETTINGS} edits={edits} onChange={setEdits} />
    </PreviewForm>
  );
}

function Outcome({ verdict: { claimId, approved, draining, denied } }: { verdict: Verdict }): JSX.Element {
  const granted = claimId ? "claimed" : "can be claimed";
  const rows = [
    ...denied.map(({ instance, reason }) => ({ instance, tone: "health-bad", outcome: "denied", reason })),
    ...draining.map((instance) => ({ instance, tone: "health-warn", outcome: granted, reason: "its sole replicas move first" })),
    ...approved.map((instance) => ({ instance, tone: "health-good", outcome: granted, reason: "" })),
  ];
  return (
    <>
      <h2>{count(approved.length + draining.length)} {granted}, {count(denied.length)} denied</h2>
      <PagedTable label="Verdict" rows={rows} head={<><th>Node</th><th>Verdict</th><th>Why</th></>}>
        {({ instance, tone, outcome, reason }) => (
          <tr key={instance}>
            <td class="mono">{instance}</td>
            <td class="nowrap"><strong class={tone}>{outcome}</strong></td>
            <td class="prose"><Message text={reason} /></td>
          </tr>
        )}
      </PagedTable>
    </>
  );
}
