// Operates a playground through the console. SCREENSHOTS names a folder for pictures.
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const path = require("node:path");
const { chromium } = require("playwright-core");

const nodes = JSON.parse(process.env.NODES);
const controller = nodes["controller-1"].url;

async function api(route, body, method = "POST") {
  const response = await fetch(controller + route, { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json" } });
  const text = await response.text();
  assert.ok(response.ok, `${route}: ${text}`);
  return JSON.parse(text);
}

async function check(page, url) {
  const button = (name) => page.getByRole("button", { name, exact: true });
  const see = (text) => page.getByText(text, { exact: true }).first().waitFor();
  const shot = (name) => process.env.SCREENSHOTS && page.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name}.png`) });
  const tag = (name, tenant) => api(`/instances/${nodes[name].instance}/updateTags?tags=${tenant}_OFFLINE,${tenant}_REALTIME`, undefined, "PUT");
  await api("/cluster/configs", { "gamay.server.releaseDelay": "1s" });
  await tag("server-2", "spare");
  await api("/schemas", { schemaName: "events", dateTimeFieldSpecs: [{ name: "ts", dataType: "LONG", format: "1:MILLISECONDS:EPOCH", granularity: "1:MILLISECONDS" }] });
  const table = { tableName: "events", segmentsConfig: { timeColumnName: "ts", replication: "1" } };
  await api("/tables", { ...table, tableType: "OFFLINE" });
  await api("/tables", { ...table, tableType: "REALTIME", tableIndexConfig: { streamConfigs: { streamType: "http", stopOnDecodeError: "true" } } });

  await page.goto(`${url}/#/tables`);
  await see("hybrid");
  await page.getByRole("link", { name: "events" }).click();
  await see("consuming");
  await api("/tables/events/rows", { ts: Date.now() });
  await see("1 row now");
  await button("Force commit").click();
  await page.getByRole("row", { name: /consuming 1 0 0 / }).waitFor();
  await button("Pause").click();
  await see("paused");
  await button("Resume").click();
  await see("consuming");
  await api("/tables/events/rows", { ts: Date.now() });
  await see("2 rows now");
  await page.locator(".live-rows canvas").waitFor();
  await shot("stream");

  await tag("server-2", "DefaultTenant");
  await tag("server-1", "spare");
  await page.goto(`${url}/#/operations/rebalance`);
  await page.getByLabel("Table", { exact: true }).selectOption("events_REALTIME");
  await page.getByLabel("downtime").check();
  await see(/Warning: Queries can fail/);
  await button("Preview").click();
  await see(/· 0 → [1-9]/);
  await shot("rebalance");
  await page.getByLabel("downtime").uncheck();
  assert.ok(await button("Start this plan").isDisabled(), "changed options need a new preview");
  await button("Preview").click();
  await button("Start this plan").click();
  await see("done");
  await see(/^([1-9]) of \1$/);
  await shot("progress");

  const instances = [nodes["server-1"].instance];
  const { claimId } = await api("/maintenance/claims", { instances, reason: "<b>kernel</b>" });
  await page.goto(`${url}/#/cluster`);
  await see(/claimed: stoppable <b>kernel/);
  await shot("claims");
  await api(`/maintenance/claims/${claimId}`, undefined, "DELETE");

  const { jobId } = await api("/migrations", { mode: "in-place", instances });
  await page.goto(`${url}/#/operations`);
  await page.getByRole("link", { name: /migrat/i }).click();
  await page.getByRole("region", { name: "Timeline" }).getByTitle(/ offered/).waitFor();
  const { tasks } = await api(`/migrations/${jobId}/tasks`, { executor: "test" });
  await page.getByTitle(/ running/).waitFor();
  await api(`/migrations/${jobId}/tasks/${tasks[0].token}/result`, { success: false, message: "no image" });
  await page.getByTitle(/ failed.*no image/).waitFor();
  await see("halted");
  await shot("migration");
  await button("Cancel").click();
  await see("cancelled");

  await api("/tables/events/rows", { ts: "soon" });
  await page.goto(`${url}/#/tables/events`);
  await page.getByRole("row", { name: /stalled.*soon/ }).waitFor();
  await page.getByRole("tab", { name: "Real-time config" }).click();
  const before = await api("/tableConfigs/events", undefined, "GET");
  const metadata = { customConfigs: { owner: "ops" } };
  await page.getByLabel("Table config").click();
  await page.keyboard.press("Control+a");
  await page.keyboard.insertText(JSON.stringify({ ...before.realtime, metadata }));
  await button("Save").click();
  await see("Saved");
  const after = await api("/tableConfigs/events", undefined, "GET");
  assert.deepEqual([after.offline, after.realtime.metadata], [before.offline, metadata]);

  const dataTransfer = await page.evaluateHandle("{ const data = new DataTransfer(); data.items.add(new File(['id\\n1'], 'dropped.csv')); data }");
  await page.dispatchEvent("main", "drop", { dataTransfer });
  await button("Load the file").waitFor();
}

async function main() {
  const port = process.env.CONSOLE_DEV_PORT;
  const browser = await chromium.launch({ executablePath: process.env.BROWSER, args: ["--no-sandbox"] });
  const dev = port && spawn("node", [path.join(__dirname, "../../../frontend/console/dev.mjs"), port, controller]);
  const [page] = await Promise.all([browser.newPage({ viewport: { width: 1280, height: 1000 } }), dev && once(dev.stdout, "data")]);
  try {
    await check(page, dev ? `http://127.0.0.1:${port}` : controller);
  } catch (error) {
    console.error(await page.locator("body").innerText());
    throw error;
  } finally {
    if (dev) dev.kill();
    await browser.close();
  }
}

main();
