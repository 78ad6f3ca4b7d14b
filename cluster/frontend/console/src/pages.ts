import type { IconName } from "./ui/icons";

export interface Page {
  id: string;
  title: string;
  icon: IconName;
  /** Goes here after `g`. */
  key: string;
}

export const PAGES: readonly Page[] = [
  { id: "query", title: "Query", icon: "query", key: "q" },
  { id: "tables", title: "Tables", icon: "tables", key: "t" },
  { id: "load", title: "Load", icon: "load", key: "l" },
  { id: "activity", title: "Activity", icon: "activity", key: "a" },
  { id: "cluster", title: "Cluster", icon: "cluster", key: "c" },
  { id: "operations", title: "Operations", icon: "options", key: "o" },
];
