import type { Setting } from "../form/settings";

export const DURATION: Setting = {
  name: "ttlSeconds", label: "Expires after", initial: 600, unit: "minutes", scale: 60, min: 1, max: 7 * 24 * 60,
  help: "A host that is still down then counts as failed.",
};

export const CLAIM_SETTINGS: Setting[] = [
  { name: "instances", label: "Hosts", initial: [], required: true, help: "Instance names, node ids or host ids, separated by commas or spaces." },
  { name: "reason", label: "Reason", initial: "", help: "Other operators see it." },
  DURATION,
  { name: "drain", label: "Move sole replicas away", initial: false, help: "Otherwise a server with the only replica of a segment is denied." },
  { name: "deploy", label: "This is a deploy", initial: false, help: "It changes software or configuration, so it cannot overlap with a migration." },
  {
    name: "allowDowntime", label: "Allow downtime", initial: false, help: "Lets the only replica, broker or controller stop.",
    warnings: { true: "Queries or changes can fail while these hosts are down." },
  },
];
