import type { Setting } from "../form/settings";

const DAY_MINUTES = 24 * 60;

export const MODE: Setting = {
  name: "mode", label: "Mode", initial: "in-place", help: "In place, each host restarts with its data. Out of place, a new host joins before the old one goes.",
  choices: [["in-place", "In place"], ["out-of-place", "Out of place"]],
};

export function selection(tenants: string[]): Setting[] {
  return [
    {
      name: "roles", label: "Roles", initial: [],
      choices: [["", "All"], ["server", "Servers"], ["broker", "Brokers"], ["controller", "Controllers"], ["minion", "Minions"], ["broker,server", "Brokers and servers"], ["controller,broker", "Controllers and brokers"]],
    },
    { name: "tenants", label: "Tenant", initial: [], choices: [["", "All"], ...tenants.map((name): [string, string] => [name, name])] },
    { name: "instances", label: "Only these hosts", initial: [], help: "Instance names, node ids or host ids, separated by commas or spaces. Empty means all." },
  ];
}

export const PACE: Setting[] = [
  { name: "maxHostsPerWave", label: "Largest wave", initial: 1000, unit: "hosts", min: 1, max: 1000, help: "A wave is smaller if no more can safely stop." },
  { name: "observeSeconds", label: "Observe each wave for", initial: 30, unit: "seconds", min: 0, max: DAY_MINUTES * 60, help: "Its hosts are compared with their peers." },
];

const LIMITS: Setting[] = [
  { name: "latencyTolerancePercent", label: "Latency tolerance", initial: 15, unit: "% slower", min: 1, max: 1000, help: "A slower host halts the migration." },
  { name: "stepTimeoutSeconds", label: "Time limit of the command", initial: 7200, unit: "minutes", scale: 60, min: 1, help: "For each host." },
  { name: "returnTimeoutSeconds", label: "Time for a host to return", initial: 900, unit: "minutes", scale: 60, min: 1, max: DAY_MINUTES, help: "A host that is still down this long after its command is replaced." },
];

const IN_PLACE: Setting[] = [
  { name: "unit", label: "Run the command once for", initial: "host", choices: [["host", "Each host"], ["instance", "Each instance"]], help: "A host can run several instances." },
  { name: "expect", label: "The command must", initial: "restart", choices: [["restart", "Restart the node"], ["nothing", "Only succeed"]] },
  {
    name: "allowDowntime", label: "Allow downtime", initial: false, help: "Lets the only replica, broker or controller stop.",
    warnings: { true: "Queries or changes can fail while a host is down." },
  },
];

export const advanced = (mode: string): Setting[] => (mode === "in-place" ? [...LIMITS, ...IN_PLACE] : LIMITS);
