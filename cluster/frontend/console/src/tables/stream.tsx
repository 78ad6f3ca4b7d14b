import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import { cell, count, counted, duration } from "../data/format";
import { select } from "../data/query";
import { controlStream, REPLICAS_SHOWN, streamStatus } from "../data/stream";
import { Lines } from "../query/lines";
import { tableInSql } from "../query/schema_tree";
import { useAction } from "../ui/action";
import { useLoaded } from "../ui/load";
import { Message } from "../ui/message";
import { Failure } from "../ui/notice";
import { Status } from "../ui/status";

const SAMPLES_MAX = 120;

export function Stream({ table }: { table: string }): JSX.Element {
  const { value, error, again } = useLoaded(() => streamStatus(table), table, 1000);
  const action = useAction();
  const send = (name: Parameters<typeof controlStream>[1]): void => action.run(() => controlStream(table, name).then(again));
  const failure = action.error ?? error;
  return (
    <div class="panels">
      <LiveRows table={table} />
      <div class="inline-row">
        <h2 class="grow">Partitions</h2>
        <button class="button" disabled={action.busy || !value} onClick={() => send(value?.paused ? "resumeConsumption" : "pauseConsumption")}>{value?.paused ? "Resume" : "Pause"}</button>
        <button class="button" disabled={action.busy || !value || value.paused} onClick={() => send("forceCommit")}>Force commit</button>
      </div>
      {failure && <Failure>{failure}</Failure>}
      <div class="card scroll-x" tabIndex={0} role="region" aria-label="Partitions">
        <table class="listing">
          <thead><tr><th>Partition</th><th>Server</th><th>State</th>{["Offset", "Lag", "Uncommitted rows", "Delay"].map((title) => <th key={title} class="number">{title}</th>)}<th>Newest message (UTC)</th></tr></thead>
          <tbody>
            {value?.replicas.map((row, i) => (
              <tr key={i}>
                <td>{cell(row["partition_id"])}</td>
                <td class="mono">{cell(row["server"])}</td>
                <td><Status value={cell(row["state"])} /><p><Message text={cell(row["error"])} /></p><p class="health-warn"><Message text={cell(row["warning"])} /></p></td>
                {["current_offset", "offset_lag", "consuming_rows"].map((key) => <td key={key} class="number">{row[key] === null ? "–" : count(row[key] as number)}</td>)}
                <td class="number nowrap">{row["delay_ms"] === null ? "–" : duration(Number(row["delay_ms"]))}</td>
                <td class="nowrap">{cell(row["last_message_time"]).slice(0, 19)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {value?.replicas.length === REPLICAS_SHOWN && <p class="muted">The first {REPLICAS_SHOWN} replicas; system.partitions has all.</p>}
    </div>
  );
}

function LiveRows({ table }: { table: string }): JSX.Element {
  const samples = useRef<{ at: number; rows: number }[]>([]);
  const { value, error } = useLoaded(async () => {
    const rows = Number((await select(`SELECT COUNT(*) AS n FROM ${tableInSql(table)}`))[0]?.["n"]);
    samples.current = [...samples.current, { at: Date.now(), rows }].slice(-SAMPLES_MAX);
    return { rows, x: samples.current.map(({ at }) => at), series: [{ name: "rows", values: samples.current.map((sample) => sample.rows) }] };
  }, table, 1000);
  return (
    <section class="card panel live-rows">
      <h2>{value ? `${counted(value.rows, "row")} now` : "Counting rows"}</h2>
      {error && <Failure>{error}</Failure>}
      {value && value.x.length > 1 && <Lines x={value.x} series={value.series} left={0} together={1} time by="time" />}
    </section>
  );
}
