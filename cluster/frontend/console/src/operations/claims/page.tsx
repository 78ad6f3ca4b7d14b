import type { JSX } from "preact";
import { claims } from "../../data/claims";
import { useLoaded } from "../../ui/load";
import { Failure } from "../../ui/notice";
import { usePage } from "../../ui/pager";
import { ClaimCard } from "./claim";
import { ClaimForm } from "./form";

export function ClaimsPage(): JSX.Element {
  const { value, error, again } = useLoaded(claims, "claims", 2000);
  const { rows, pager } = usePage("Claims", value ?? [], "", 10);
  return (
    <>
      <h2>Claim hosts before you stop them</h2>
      <ClaimForm active={value?.map((claim) => claim.claimId) ?? []} onClaimed={again} />
      <h2>Active claims</h2>
      {error && <Failure>{error}</Failure>}
      {value?.length === 0 && <p class="card nothing">No host is claimed.</p>}
      {rows.map((claim) => <ClaimCard key={claim.claimId} claim={claim} onChange={again} />)}
      {pager}
    </>
  );
}
