import { useState } from "preact/hooks";
import { count, counted, duration } from "../data/format";
import { messageOf } from "../data/http";
import { cancelQuery, runningQueries, type RunningQuery } from "../data/node";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";
import { rates, useSamples, type Sample } from "../ui/samples";
import { Sparkline } from "../ui/sparkline";
import { ExpensiveQueries } from "./expensive";
import "./page.css";

const OUTCOMES = ["ok", "error", "cancelled", "timeout", "rejected"];

/** What the node does now. */
export function ActivityPage() {
  const { samples, error, forbidden } = useSamples();
  // Asking which queries run is a query itself, so it is left out while none does.
  const any = forbidden || (samples.at(-1)?.values.get("gamay_queries_running") ?? 0) > 0;
  const running = useLoaded(async () => (any ? runningQueries() : []), "running", 1000);
  const [failure, setFailure] = useState<string>();
  const cancel = async (query: RunningQuery) => {
    setFailure(undefined);
    await cancelQuery(query.id).catch((problem: unknown) => setFailure(messageOf(problem)));
    running.again();
  };
  const asked = sum(samples, (outcome) => `gamay_query_duration_seconds_count{outcome="${outcome}"}`);
  const spent = sum(samples, (outcome) => `gamay_query_duration_seconds_sum{outcome="${outcome}"}`);
  const mean = asked.map((n, i) => (n > 0 ? (1000 * spent[i]!) / n : 0));
  const scanned = rates(samples, "gamay_docs_scanned_total");
  return (
    <div class="page" tabIndex={0}>
      <header class="page-head"><h1>Activity</h1></header>
      {(error ?? running.error) && <Failure>{error ?? running.error}</Failure>}
      {!forbidden && <div class="meters">
        <Meter title="Queries a second" values={asked} say={(n) => (n >= 10 || n === 0 ? count(Math.round(n)) : n.toFixed(1))} />
        <Meter title="Mean time" values={mean} say={(n) => (n === 0 ? "–" : duration(n))} />
        <Meter title="Rows scanned a second" values={scanned} say={(n) => new Intl.NumberFormat("en", { notation: "compact" }).format(Math.round(n))} />
      </div>}
      <h2 class="section">Running now</h2>
      {failure && <Failure>{failure}</Failure>}
      {running.value?.length === 0 && <p class="card nothing">No query runs at the moment.</p>}
      {running.value && running.value.length > 0 && (
        <ul class="card running" aria-label={counted(running.value.length, "running query", "running queries")}>
          {running.value.map((query) => (
            <li key={query.id}>
              <code>{query.sql}</code>
              <time>{duration(query.ms)}</time>
              {!forbidden && <button class="button" onClick={() => void cancel(query)}>Cancel</button>}
            </li>
          ))}
        </ul>
      )}
      <ExpensiveQueries />
    </div>
  );
}

function sum(samples: Sample[], name: (outcome: string) => string): number[] {
  const all = OUTCOMES.map((outcome) => rates(samples, name(outcome)));
  return samples.slice(1).map((_, i) => all.reduce((total, one) => total + (one[i] ?? 0), 0));
}

function Meter({ title, values, say }: { title: string; values: number[]; say: (value: number) => string }) {
  const now = values.at(-1);
  return (
    <section class="card meter">
      <h2>{title}</h2>
      <strong>{now === undefined ? "…" : say(now)}</strong>
      <Sparkline values={values} label={`${title} over the last minute`} />
    </section>
  );
}
