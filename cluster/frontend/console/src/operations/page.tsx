import type { JSX } from "preact";
import { jobs } from "../data/jobs";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { link, route } from "../ui/route";
import { JobList, JobPage } from "./job";
import { RebalanceForm } from "./rebalance";
import "./page.css";

export function OperationsPage(): JSX.Element {
  const [, view, id] = route.use().path;
  return <div class="page" tabIndex={0}>{view === "rebalance" ? <RebalanceForm /> : id ? <JobPage key={id} id={id} /> : <AllJobs />}</div>;
}

function AllJobs(): JSX.Element {
  const { value, error } = useLoaded(jobs, "jobs", 2000);
  return (
    <>
      <header class="page-head"><h1>Operations</h1><a class="button primary" href={link("operations", "rebalance")}>Rebalance a table</a></header>
      {error && <Failure>{error}</Failure>}
      {value && (value.length > 0 ? <JobList jobs={value} /> : <p class="card nothing">No rebalance, decommission or migration has run yet.</p>)}
    </>
  );
}
