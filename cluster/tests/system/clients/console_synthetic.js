// Synthetic API responses for a fleet of 5,000 hosts. They exercise the console, and prove nothing about a real cluster.
const HOSTS = 5000;
const ZONES = 12;
const TENANTS = 200;
const TABLES = 4500;
const WAVE_HOSTS = 100;
const MINUTE = 60_000;
const JOB = "migration-synthetic";
const DECOMMISSION = "decommission-synthetic";

const range = (length) => Array.from({ length }, (_, i) => i);
const zoneOf = (i) => `zone-${String(1 + Math.floor((i * ZONES) / HOSTS)).padStart(2, "0")}`;
const identity = (i) => ({ instance: `Server_10.0.${i >> 8}.${i & 255}_8098`, hostId: `rack${i >> 5}-${i & 31}`, zone: zoneOf(i) });
// Real node ids have 16 digits too.
const nodeId = (i) => 3_000_000_000_000_000 + i;
const isInWave = (i) => i >= 2000 && i < 2000 + WAVE_HOSTS;

function status() {
  const nodes = range(HOSTS).map((i) => ({
    ...identity(i), id: nodeId(i), roles: ["server"], tags: [`tenant${i % TENANTS}_OFFLINE`], enabled: i % 700 !== 3, claimId: isInWave(i) ? "claim-synthetic" : null,
    state: i % 1000 === 999 ? "down" : i === 77 ? "sick" : "up", problems: i === 77 ? [{ cause: "disk", message: "the disk of `/data` is full" }] : [],
    raft: null, leadPartitions: 0, assignedReplicas: 2000, onlineReplicas: i % 1000 === 999 ? 0 : 2000, assignedBytes: 8e11,
  }));
  const tables = range(TABLES).map((i) => ({
    table: `table${i}_OFFLINE`, strategy: "balanced", replication: 3, segments: 2000, minOnlineReplicas: 3, underReplicatedSegments: 0, unavailableSegments: 0,
    poorlySpreadSegments: 0, warnings: [], missingReplicas: 0, misplacedReplicas: 0, misplacedBy: { tenant: 0, tier: 0, zone: 0, strategy: 0 }, waitsForJob: null,
  }));
  Object.assign(tables[4000], { minOnlineReplicas: 2, underReplicatedSegments: 40, missingReplicas: 40, waitsForJob: JOB });
  Object.assign(tables[4001], { misplacedReplicas: 12, misplacedBy: { tenant: 8, tier: 4, zone: 0, strategy: 0 } });
  const loss = { unavailableSegments: 0, tables: [], keepsQuorum: true, remainingBrokers: 20 };
  const zones = Object.fromEntries(nodes.map(({ zone }) => [zone, loss]));
  return { healthy: false, leader: "Controller_10.1.0.1_9000", catalogError: null, missingReplicas: 40, misplacedReplicas: 12, nodes, zones, tables };
}

/** A migration that has halted in its 21st wave, and the job of each tenant. */
function migration() {
  const createdAtMs = Date.now() - 210 * MINUTE;
  const common = { status: "HALTED", message: "", createdAtMs, updatedAtMs: Date.now(), children: [] };
  const tenants = range(TENANTS).map((i) => ({ ...common, jobId: `${JOB}.${i + 1}`, parentId: JOB, kind: "tenantMigration", title: `Migrate tenant${i}`, done: 10, total: 25, history: [] }));
  const hosts = range(HOSTS).map((i) => {
    const wave = i < 2000 + WAVE_HOSTS ? 1 + Math.floor(i / WAVE_HOSTS) : null;
    const phases = !wave ? [] : !isInWave(i) ? ["running", "validating", "done"] : i === 2050 ? ["running", "failed"] : i % 2 ? ["running"] : ["running", "validating"];
    const events = phases.map((phase, step) => ({ timeMs: createdAtMs + (10 * (wave - 1) + 4 * step) * MINUTE, text: `${identity(i).instance} ${phase}` }));
    tenants[i % TENANTS].history.push(...events);
    return {
      ...identity(i), nodeId: nodeId(i), tenant: `tenant${i % TENANTS}`, wave, phase: phases.at(-1) ?? "pending", sinceMs: events.at(-1)?.timeMs ?? null,
      mayStop: phases.at(-1) === "running" ? i !== 2051 : null, rollback: false, replacement: null, message: i === 2050 ? "`reimage` said <b>no image</b>" : "", checks: [],
    };
  });
  const children = tenants.map((tenant) => ({ ...tenant, history: undefined }));
  const job = { ...common, jobId: JOB, parentId: null, kind: "migration", title: "Migrate in place (synthetic)", done: 2000, total: HOSTS, children, history: [] };
  const options = { mode: "in-place", unit: "host", expect: "restart", stepTimeoutSeconds: 7200 };
  const other = { ...job, jobId: DECOMMISSION, kind: "decommission", title: "Decommission (synthetic)", status: "RUNNING", children: [] };
  return { jobs: [job, other, ...tenants], details: { ...job, options, rollback: false, wave: 21, hosts } };
}

function plan() {
  const waves = range(HOSTS / WAVE_HOSTS).map((i) => ({ wave: i + 1, zone: zoneOf(i * WAVE_HOSTS), canaries: 0, instances: range(WAVE_HOSTS).map((n) => identity(i * WAVE_HOSTS + n).instance) }));
  return { jobId: null, hosts: HOSTS, waves, warnings: [] };
}

/** Answers the page's requests about the fleet, so that none of its changes reaches the node. */
async function interceptFleet(page) {
  const { jobs, details } = migration();
  const responses = new Map([
    ["/cluster/status", status()], ["/migrations", plan()], [`/migrations/${JOB}`, details],
    ...jobs.map((job) => [`/jobs/${job.jobId}`, job]), ...[`${JOB}/skip`, `${JOB}/cancel`, `${DECOMMISSION}/cancel`].map((action) => [`/jobs/${action}`, {}]),
  ].map(([path, json]) => [path, JSON.stringify(json)]));
  await page.route(({ pathname }) => responses.has(pathname), (route) => route.fulfill({ contentType: "application/json", body: responses.get(new URL(route.request().url()).pathname) }));
}

module.exports = { DECOMMISSION, interceptFleet, JOB };
