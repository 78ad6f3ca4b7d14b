import { call, isObject } from "./http";
import type { Json } from "./json";

/** A key that the node stores but does not act on. */
export interface UnusedSetting {
  document: string;
  key: string;
  message: string;
}

export function unusedIn(response: Json): UnusedSetting[] {
  const list = isObject(response) ? response["unusedSettings"] : undefined;
  if (!Array.isArray(list)) return [];
  const text = (value: Json | undefined): string => (typeof value === "string" ? value : "");
  return list.filter(isObject).map((item) => ({ document: text(item["document"]), key: text(item["key"]), message: text(item["message"]) }));
}

export async function unusedOfTable(table: string): Promise<UnusedSetting[]> {
  return unusedIn(await call("GET", `/tables/${encodeURIComponent(table)}/unusedSettings`));
}

export async function unusedOfCluster(): Promise<UnusedSetting[]> {
  return unusedIn(await call("GET", "/cluster/unusedSettings"));
}
