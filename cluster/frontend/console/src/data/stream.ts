import { call, isObject } from "./http";
import { select, type Row } from "./query";

export const REPLICAS_SHOWN = 500;

export async function streamStatus(table: string): Promise<{ paused: boolean; replicas: Row[] }> {
  const [pause, replicas] = await Promise.all([
    call("GET", `/tables/${encodeURIComponent(table)}/pauseStatus`),
    select(`SELECT * FROM system.partitions WHERE table_name = '${table.replaceAll("'", "''")}' ORDER BY error NULLS LAST, partition_id, server LIMIT ${REPLICAS_SHOWN}`),
  ]);
  return { paused: isObject(pause) && pause["pauseFlag"] === true, replicas };
}

export async function controlStream(table: string, action: "pauseConsumption" | "resumeConsumption" | "forceCommit"): Promise<void> {
  await call("POST", `/tables/${encodeURIComponent(table)}/${action}`);
}
