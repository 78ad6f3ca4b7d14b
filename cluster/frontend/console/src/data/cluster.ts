import { call } from "./http";

export interface ClusterNode {
  id: number;
  instance: string;
  roles: string[];
  zone: string;
  hostId: string;
  tags: string[];
  claimId: string | null;
  /** Absent before an upgrade of the controller. */
  problems?: { cause: string; message: string }[];
  state: "up" | "sick" | "draining" | "unresponsive" | "down";
  enabled: boolean;
  raft: "leader" | "voter" | "observer" | null;
  leadPartitions: number;
  assignedReplicas: number;
  onlineReplicas: number;
  assignedBytes: number;
}

export interface ZoneLoss {
  unavailableSegments: number;
  tables: string[];
  keepsQuorum: boolean;
  remainingBrokers: number;
}

export interface TableHealth {
  table: string;
  strategy: string;
  replication: number;
  segments: number;
  minOnlineReplicas: number | null;
  underReplicatedSegments: number;
  unavailableSegments: number;
  poorlySpreadSegments: number;
  warnings: string[];
  missingReplicas?: number;
  misplacedReplicas?: number;
  misplacedBy?: Record<string, number>;
  waitsForJob?: string | null;
}

export interface ClusterStatus {
  healthy: boolean;
  missingReplicas?: number;
  misplacedReplicas?: number;
  leader: string | null;
  catalogError: string | null;
  nodes: ClusterNode[];
  zones: Record<string, ZoneLoss>;
  tables: TableHealth[];
}

export async function clusterStatus(): Promise<ClusterStatus> {
  return (await call("GET", "/cluster/status")) as unknown as ClusterStatus;
}

export async function tenants(): Promise<{ servers: string[]; all: string[] }> {
  const found = (await call("GET", "/tenants")) as unknown as { SERVER_TENANTS: string[]; BROKER_TENANTS: string[] };
  return { servers: found.SERVER_TENANTS, all: [...new Set([...found.SERVER_TENANTS, ...found.BROKER_TENANTS])].sort() };
}
