import { count, duration } from "../data/format";
import { expensiveQueries } from "../data/node";
import { useLoaded } from "../ui/load";
import { Failure } from "../ui/notice";

/** The statements in the query log that took the most time in all. */
export function ExpensiveQueries() {
  const queries = useLoaded(expensiveQueries, "expensive", 10_000);
  return (
    <>
      <h2 class="section">Most expensive recent queries</h2>
      {queries.error && <Failure>{queries.error}</Failure>}
      {queries.value?.length === 0 && <p class="card nothing">No query has ended yet.</p>}
      {queries.value && queries.value.length > 0 && (
        <div class="card expensive" tabIndex={0}>
          <table class="listing">
            <thead>
              <tr>
                <th>Query</th>
                <th>User</th>
                {["Runs", "Errors", "Total time", "Slowest", "Scan CPU", "Rows scanned"].map((title) => <th key={title} class="number">{title}</th>)}
              </tr>
            </thead>
            <tbody>
              {queries.value.map((query) => (
                <tr key={`${query.hash} ${query.user ?? ""}`}>
                  <td><code>{query.fingerprint ?? `(not planned) ${query.hash}`}</code></td>
                  <td>{query.user ?? "–"}</td>
                  <td class="number">{count(query.runs)}</td>
                  <td class="number">{count(query.errors)}</td>
                  <td class="number">{duration(query.totalMs)}</td>
                  <td class="number">{duration(query.slowestMs)}</td>
                  <td class="number">{duration(query.cpuMs)}</td>
                  <td class="number">{count(query.rowsScanned)}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </>
  );
}
