import { rebalanceOptions } from "../../data/rebalance";
import type { Setting } from "../form/settings";

type Wording = Omit<Setting, "name" | "initial">;

const COMMON: Record<string, Wording> = {
  batchSizePerServer: {
    label: "Batch size", unit: "segments per server", min: 1, empty: "no limit", help: "How many a server is given at a time. Leave it empty for no limit.",
    warnings: { "": "Each server gets all its segments at once." },
  },
  includeConsuming: {
    label: "Move stream partitions", help: "Their committed segments move with them.",
    warnings: { false: "Stream partitions stay on servers that you may want to remove." },
  },
  lowDiskMode: {
    label: "Free disk space first", help: "A full server drops replicas before their replacements are loaded.",
    warnings: { true: "Segments can have fewer replicas while they move." },
  },
  downtime: {
    label: "Allow downtime", help: "Releases old replicas at once if a shared deep store has the segment.",
    warnings: { true: "Queries can fail until the new replicas are loaded." },
  },
};

const ADVANCED: Record<string, Wording> = {
  minAvailableReplicas: {
    label: "Replicas that keep serving", help: "Applies when a replica is dropped early. One always stays.",
    choices: [["-1", "All but one"], ["-2", "All but two"], ["1", "At least one"], ["2", "At least two"], ["3", "At least three"]],
  },
  minimizeDataMovement: {
    label: "Servers of replica groups", help: "Also applies to tables with a fixed number of servers.",
    choices: [["ENABLE", "Prefer those in use"], ["DISABLE", "Select them afresh"]], warnings: { DISABLE: "Far more data can move than is needed." },
  },
  diskUtilizationThreshold: { label: "Disk limit", unit: "% full", scale: 0.01, min: 0, max: 100, empty: "the cluster's setting", help: "Moves fill no disk beyond this." },
  externalViewStabilizationTimeoutInMs: { label: "Time without progress", unit: "minutes", scale: 60_000, min: 0.1, help: "An attempt fails after this long." },
  maxAttempts: { label: "Attempts", min: 1, max: 20, help: "The job fails after the last one." },
  retryInitialDelayInMs: { label: "Delay before the second attempt", unit: "seconds", scale: 1000, min: 0, help: "It doubles for each further one." },
  reassignInstances: { label: "Let replica groups take new servers", help: "Also applies to tables with a fixed number of servers." },
  forceCommit: { label: "Commit consuming segments first", help: "Commits each when its partition starts to move." },
  bootstrap: { label: "Place all segments afresh", help: "Ignores where they are now.", warnings: { true: "Most of the table is copied, even if it is balanced." } },
  bestEfforts: { label: "Skip stuck moves", help: "The last attempt skips them instead of failing.", warnings: { true: "The job can end with the table still unbalanced." } },
  allowPeerDownloadDataLoss: {
    label: "Release replicas that have no other copy", help: "Extends “Allow downtime” to clusters without a shared deep store.",
    warnings: { true: "The only copy of a segment can be deleted." },
  },
  force: { label: "Override failed pre-checks", help: "Starts even if one reports an error.", warnings: { true: "Disks can fill up, and segments can span fewer zones." } },
};

/** An option that has no wording here appears under the server's description. */
export async function rebalanceSettings(): Promise<{ common: Setting[]; advanced: Setting[] }> {
  const options = await rebalanceOptions();
  const defaults = new Map(options.map(({ name, schema }) => [name, schema.default ?? ""]));
  const worded = (wordings: Record<string, Wording>): Setting[] =>
    Object.entries(wordings).filter(([name]) => defaults.has(name)).map(([name, wording]) => ({ name, initial: defaults.get(name) ?? "", ...wording }));
  const others = options.filter(({ name }) => !(name in COMMON || name in ADVANCED)).map(({ name, description }) => [name, { label: description }]);
  return { common: worded(COMMON), advanced: worded({ ...ADVANCED, ...Object.fromEntries(others) }) };
}
