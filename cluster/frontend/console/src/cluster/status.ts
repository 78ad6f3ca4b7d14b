import { clusterStatus, type ClusterStatus } from "../data/cluster";
import { Store } from "../ui/store";

/** The sidebar and the Cluster page share the newest status, so that they cannot disagree. */
export const latestStatus = new Store<ClusterStatus | undefined>(undefined);
let loadedAtMs = 0;

export async function refreshStatus(): Promise<ClusterStatus> {
  try {
    const status = await clusterStatus();
    loadedAtMs = Date.now();
    latestStatus.set(status);
    return status;
  } catch (error) {
    latestStatus.set(undefined);
    throw error;
  }
}

/** The status costs the controller a pass over all segments, so a recent one is used again. */
export async function refreshStatusOlderThan(ageMs: number): Promise<void> {
  if (Date.now() - loadedAtMs >= ageMs) await refreshStatus();
}
