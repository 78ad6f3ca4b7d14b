import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { endClaim, renewClaim, type Claim, type ClaimedNode } from "../../data/claims";
import { counted } from "../../data/format";
import { span } from "../../data/times";
import { Confirm } from "../../ui/confirm";
import { Message } from "../../ui/message";
import { PagedTable } from "../../ui/pager";
import { link } from "../../ui/route";
import { Status } from "../../ui/status";
import { Fields } from "../form/fields";
import { changed, type Edits } from "../form/settings";
import { DURATION } from "./settings";

interface Props { claim: Claim; onChange: () => void }

const mayStop = (node: ClaimedNode): boolean => node.waitingFor === null;

export function ClaimCard({ claim, onChange }: Props): JSX.Element {
  const [renewing, setRenewing] = useState(false);
  const [ending, setEnding] = useState<{ node?: ClaimedNode }>();
  const { claimId, jobId, drainJobId, expiresAtMs } = claim;
  return (
    <section class="card panel panels" aria-label={`Claim ${claimId}`}>
      <header class="inline-row">
        <div class="list-title">
          <strong>{claim.reason}</strong>
          <p class="muted">
            {claimId} · zone {claim.zone} · {counted(claim.instances.length, "node")}
            {expiresAtMs !== null && ` · expires in ${span(expiresAtMs - Date.now())}`}
            {jobId && <> · held by <a href={link("operations", "jobs", jobId)}>{jobId}</a></>}
            {drainJobId && <> · drained by <a href={link("operations", "jobs", drainJobId)}>{drainJobId}</a></>}
          </p>
        </div>
        {!jobId && <><button class="button" onClick={() => setRenewing(true)}>Renew</button><button class="button" onClick={() => setEnding({})}>End</button></>}
      </header>
      <PagedTable
        label={`Nodes of ${claimId}`} rows={claim.instances.toSorted((a, b) => Number(mayStop(a)) - Number(mayStop(b)))}
        head={<><th>Node</th><th>Stage</th><th>May it stop?</th><th>Health</th><th><span class="hidden-text">Actions</span></th></>}
      >
        {(node) => (
          <tr key={node.nodeId}>
            <td class="mono">{node.instance}</td>
            <td><Status value={node.phase} /></td>
            <td class="prose">{mayStop(node) ? "Yes" : <Message text={`No: ${node.waitingFor}`} />}</td>
            <td class={node.healthy ? "health-good" : "health-warn"}>{node.healthy ? "healthy" : "down or loading"}</td>
            <td>{!jobId && claim.instances.length > 1 && <button class="as-link" aria-label={`Release ${node.instance}`} onClick={() => setEnding({ node })}>Release</button>}</td>
          </tr>
        )}
      </PagedTable>
      {renewing && <Renew claim={claim} onChange={onChange} onClose={() => setRenewing(false)} />}
      {ending && <End claim={claim} node={ending.node} onChange={onChange} onClose={() => setEnding(undefined)} />}
    </section>
  );
}

function Renew({ claim, onChange, onClose }: Props & { onClose: () => void }): JSX.Element {
  const [edits, setEdits] = useState<Edits>({});
  return (
    <Confirm title={`Renew ${claim.claimId}`} verb="Renew the claim" harmless action={() => renewClaim(claim.claimId, changed([DURATION], edits)).then(onChange)} onClose={onClose}>
      <p>The new time counts from now, and replaces the {span((claim.expiresAtMs ?? 0) - Date.now())} that are left.</p>
      <Fields settings={[DURATION]} edits={edits} onChange={setEdits} />
    </Confirm>
  );
}

function End({ claim, node, onChange, onClose }: Props & { node: ClaimedNode | undefined; onClose: () => void }): JSX.Element {
  const nodes = claim.instances.filter(({ nodeId }) => !node || nodeId === node.nodeId);
  const absent = nodes.filter(({ healthy }) => !healthy).length;
  return (
    <Confirm
      title={node ? `Release ${node.instance}?` : `End ${claim.claimId}?`} verb={node ? "Release the node" : "End the claim"}
      action={() => endClaim(claim.claimId, node).then(onChange)} onClose={onClose}
    >
      <p>This returns {counted(nodes.length, "node")} to service. Stopping one again needs a new claim.</p>
      {absent > 0 && <p class="health-warn">Warning: {counted(absent, "node is", "nodes are")} not back yet. A node that is down then counts as failed.</p>}
    </Confirm>
  );
}
