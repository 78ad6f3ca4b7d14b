import { useState } from "preact/hooks";
import { claims } from "../data/claims";
import { bytes, count, duration, instant } from "../data/format";
import { nodes, type Node } from "../data/node";
import { unusedOfCluster } from "../data/unused_settings";
import { useLoaded } from "../ui/load";
import { Message } from "../ui/message";
import { Failure } from "../ui/notice";
import { usePage } from "../ui/pager";
import { link } from "../ui/route";
import { rates, useSamples } from "../ui/samples";
import { Sparkline } from "../ui/sparkline";
import { refreshStatus } from "./status";
import { Topology } from "./topology";
import { UnusedSettings } from "../ui/unused_settings";
import "./page.css";

/** The list of processes asks every node, so a larger cluster gets it on request. */
const NODES_POLLED_MAX = 100;

/** The nodes and the shards, live. */
export function ClusterPage() {
  const { samples, error } = useSamples();
  const status = useLoaded(refreshStatus, "status", 2_000);
  const [asked, setAsked] = useState(0);
  const isFleet = (status.value?.nodes.length ?? 0) > NODES_POLLED_MAX;
  const wanted = isFleet ? asked > 0 : Boolean(status.value ?? status.error);
  const found = useLoaded(async () => (wanted ? nodes() : []), `${wanted}/${asked}`, isFleet ? undefined : 10_000);
  const claimed = useLoaded(claims, "claims", 2_000);
  const failure = error ?? status.error ?? found.error;
  const unused = useLoaded(unusedOfCluster, "unused", 10_000);
  const processes = usePage("Processes", found.value ?? [], "", 10);
  const now = samples.at(-1)?.values ?? new Map<string, number>();
  const shards = [...now.keys()].flatMap((name) => /^gamay_shard_busy_seconds_total\{shard="(\d+)"\}$/.exec(name)?.[1] ?? []);
  return (
    <div class="page" tabIndex={0}>
      <header class="page-head"><h1>Cluster</h1><a class="button" href={link("operations", "claims")}>Claim hosts</a></header>
      {failure && <Failure>{failure}</Failure>}
      <UnusedSettings settings={unused.value ?? []} />
      {status.value && <Topology status={status.value} claims={claimed.value ?? []} />}
      {claimed.error && <p class="muted">Maintenance claims are unavailable: <Message text={claimed.error} /></p>}
      <h2 class="section">Processes</h2>
      {isFleet && <p class="ask-nodes"><button class="button" onClick={() => setAsked(asked + 1)}>Ask every node</button></p>}
      {processes.rows.map((node) => <NodeCard key={node.name} node={node} figures={status.value?.nodes.length === 1 ? now : undefined} />)}
      {processes.pager}
      <h2 class="section">Shards of this node</h2>
      <div class="shards">
        {shards.map((shard) => {
          const busy = rates(samples, `gamay_shard_busy_seconds_total{shard="${shard}"}`);
          const longest = now.get(`gamay_shard_longest_slice_seconds{shard="${shard}"}`) ?? 0;
          return (
            <section key={shard} class="card shard">
              <header><h3>Shard {shard}</h3><strong>{Math.round(100 * (busy.at(-1) ?? 0))} %</strong></header>
              <p class="muted">longest step {duration(longest * 1000)}</p>
              <Sparkline values={busy} top={1} label={`Share of time that shard ${shard} worked, over the last minute`} />
            </section>
          );
        })}
      </div>
    </div>
  );
}

/** The unit that the node uses in its own description. */
const gibibytes = (size: number): string => `${(size / 2 ** 30).toFixed(2)} GiB`;

function NodeCard({ node, figures }: { node: Node; figures: Map<string, number> | undefined }) {
  const facts = {
    Version: node.version,
    "Up for": duration(Date.now() - instant(node.started)),
    // The metrics are those of the node that serves this page.
    ...(figures && {
      Tables: count(figures.get("gamay_tables") ?? 0),
      Segments: count(figures.get("gamay_segments") ?? 0),
      Data: bytes(figures.get("gamay_segment_bytes") ?? 0),
    }),
    ...(node.controller !== "" && { Controller: node.controller }),
    ...(node.broker !== "" && { Broker: node.broker }),
  };
  return (
    <section class="card node" aria-label={node.name}>
      <h2>{node.name}</h2>
      <dl>{Object.entries(facts).map(([name, value]) => <div key={name}><dt>{name}</dt><dd>{value}</dd></div>)}</dl>
      <label class="memory">
        <span>Memory in use <span class="muted">{gibibytes(node.memoryUsed)} of {gibibytes(node.memoryLimit)} allowed</span></span>
        <meter min={0} max={node.memoryLimit} high={node.memoryLimit * 0.9} value={node.memoryUsed} />
      </label>
      <ul class="muted">{node.machine.map((line) => <li key={line}>{line}</li>)}</ul>
      {node.notes.length > 0 && <ul class="notes">{node.notes.map((line) => <li key={line}><Message text={line} /></li>)}</ul>}
    </section>
  );
}
