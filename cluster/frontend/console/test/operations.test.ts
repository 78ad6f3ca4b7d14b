import assert from "node:assert/strict";
import { test } from "node:test";
import { healthWarning } from "../src/cluster/warning";
import type { ClusterStatus } from "../src/data/cluster";
import { span } from "../src/data/times";
import { changed, textOf, type Setting } from "../src/operations/form/settings";

test("a form shows the operator's units and sends the API's", () => {
  const wait: Setting = { name: "waitMs", label: "Wait", initial: 3_600_000, scale: 60_000 };
  const disk: Setting = { name: "disk", label: "Disk", initial: -1, scale: 0.01, empty: "the cluster's setting" };
  const batch: Setting = { name: "batch", label: "Batch", initial: 50, empty: "no limit" };
  const hosts: Setting = { name: "hosts", label: "Hosts", initial: [] };
  const all = [wait, disk, batch, hosts];
  assert.deepEqual(all.map((setting) => textOf(setting, {})), ["60", "", "50", ""]);
  assert.deepEqual(changed(all, { waitMs: "60.0", hosts: " ", other: "1" }), {});
  assert.deepEqual(changed(all, { waitMs: "1.1", disk: "57", batch: "", hosts: "a, b\nc" }), { waitMs: 66_000, disk: 0.57, batch: -1, hosts: ["a", "b", "c"] });
});

test("a span has its two largest units", () => {
  assert.deepEqual([-5, 400, 59_600, 61_000, 3_601_000, 90_060_000].map(span), ["0 s", "0 s", "1 min", "1 min 1 s", "1 h", "1 d 1 h"]);
});

test("the sidebar reports missing data only if data is missing", () => {
  const status = (healthy: boolean, unavailableSegments = 0) => ({ healthy, tables: [{ table: "t", unavailableSegments }] }) as ClusterStatus;
  assert.equal(healthWarning(status(true), "draining for maintenance claim claim-5"), undefined);
  assert.equal(healthWarning(status(false), undefined)?.text, "Cluster degraded");
  assert.equal(healthWarning(status(false, 1), undefined)?.text, "Data is missing");
  assert.equal(healthWarning(status(true), "t_OFFLINE/s1: not a segment")?.text, "Data is missing");
  assert.equal(healthWarning(undefined, "catalog: cannot write /data/log")?.text, "Node not ready");
});
