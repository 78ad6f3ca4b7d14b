import type { JSX } from "preact";
import { link, route } from "../ui/route";
import { ClaimsPage } from "./claims/page";
import { JobPage } from "./jobs/job";
import { AllJobs } from "./jobs/list";
import { MigrationForm } from "./migration/form";
import { TableRebalanceForm } from "./rebalance/table";
import { TenantRebalanceForm } from "./rebalance/tenant";
import "./page.css";

const VIEWS = [
  { id: "jobs", title: "Jobs", View: AllJobs },
  { id: "claims", title: "Claims", View: ClaimsPage },
  { id: "rebalance", title: "Rebalance a table", View: TableRebalanceForm },
  { id: "rebalance-tenant", title: "Rebalance a tenant", View: TenantRebalanceForm },
  { id: "migrate", title: "Migrate hosts", View: MigrationForm },
] as const;

export function OperationsPage(): JSX.Element {
  const { path: [, view, jobId], query } = route.use();
  const current = VIEWS.find(({ id }) => id === view) ?? VIEWS[0];
  return (
    <div key={`${view}/${jobId}?${query}`} class="page" tabIndex={0}>
      <div class="panels operations">
        <header class="inline-row">
          <h1 class="list-title">Operations</h1>
          <nav class="views" aria-label="Operations">
            {VIEWS.map(({ id, title }) => <a key={id} href={link("operations", id)} aria-current={id === current.id ? "page" : undefined}>{title}</a>)}
          </nav>
        </header>
        {jobId ? <JobPage id={jobId} /> : <current.View />}
      </div>
    </div>
  );
}
