// Operates a playground through the console.
const assert = require("node:assert/strict");
const { withConsole } = require("./console_browser");

const nodes = JSON.parse(process.env.NODES);
const [first, second] = [nodes["server-1"].instance, nodes["server-2"].instance];

const retag = (api, name, tenant) => api(`/instances/${nodes[name].instance}/updateTags?tags=${tenant}_OFFLINE,${tenant}_REALTIME`, undefined, "PUT");

async function stream({ page, url, api, button, see, shot }) {
  await api("/cluster/configs", { "gamay.server.releaseDelay": "1s" });
  await retag(api, "server-2", "spare");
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
}

async function tableRebalance({ page, url, api, button, see, shot }) {
  await retag(api, "server-2", "DefaultTenant");
  await retag(api, "server-1", "spare");
  await page.goto(`${url}/#/operations/rebalance`);
  await page.getByLabel("Table", { exact: true }).selectOption("events_REALTIME");
  await page.getByLabel("downtime").check();
  await see(/Warning: Queries can fail/);
  await button("Preview").click();
  await see(/· 0 → [1-9]/);
  await shot("rebalance");
  await button("Start this plan").click();
  await page.getByRole("dialog").getByText(/Queries can fail/).waitFor();
  await button("Go back").click();
  await page.getByLabel("downtime").uncheck();
  assert.ok(await button("Start this plan").isDisabled(), "changed options need a new preview");
  await button("Preview").click();
  await button("Start this plan").click();
  await see("done");
  await see(/^([1-9]) of \1$/);
  await shot("progress");
}

async function tenantRebalance({ page, url, api, button, see, shot }) {
  await retag(api, "server-1", "DefaultTenant");
  await retag(api, "server-2", "spare");
  await page.goto(`${url}/#/operations/rebalance-tenant`);
  await page.getByLabel("Tenant", { exact: true }).selectOption("DefaultTenant");
  await page.getByText("Advanced options").click();
  await page.getByLabel("Time without progress").fill("2");
  const [request] = await Promise.all([page.waitForRequest("**/tenants/*/rebalance"), button("Preview").click()]);
  assert.deepEqual(request.postDataJSON(), { externalViewStabilizationTimeoutInMs: 120_000, dryRun: true });
  await see(/^1 of 2 tables to rebalance/);
  assert.doesNotMatch(await page.locator("form").innerText(), /\b[a-z]+[A-Z]/, "options are in plain words");
  await shot("tenant");
  await button("Start the rebalance").click();
  await page.getByRole("region", { name: "Job", exact: true }).getByText("done", { exact: true }).waitFor();
}

async function claims({ page, url, api, button, confirm, see, shot, assertAccessible }) {
  const claimed = async () => (await api("/maintenance/claims", undefined, "GET")).claims;
  await page.goto(`${url}/#/operations/claims`);
  await page.getByLabel("Hosts", { exact: true }).fill(`${first}, ${second}`);
  await page.getByLabel("Reason").fill("<b>kernel</b>");
  assert.ok(await button("Begin the claim").isDisabled(), "a claim needs a preview");
  await button("Preview").click();
  await page.getByRole("row", { name: `${first} denied` }).waitFor();
  await see("1 can be claimed, 1 denied");
  assert.deepEqual(await claimed(), []);
  await button("Begin the claim").click();
  await see("1 claimed, 1 denied");
  await button("Renew").click();
  await page.getByRole("dialog").getByLabel("Expires after").fill("150");
  await confirm("Renew the claim");
  await see(/expires in 2 h/);
  await shot("claim");
  await assertAccessible();
  await page.goto(`${url}/#/cluster`);
  await see(/claimed: stoppable <b>kernel/);
  await shot("claims");
  await page.getByRole("link", { name: "Claim hosts" }).click();
  await button("End").click();
  assert.equal((await claimed()).length, 1);
  await confirm("End the claim");
  await see("No host is claimed.");
}

async function migration({ page, url, api, button, confirm, see, shot }) {
  const status = (text) => page.getByRole("region", { name: "Job", exact: true }).getByText(text, { exact: true }).waitFor();
  await page.goto(`${url}/#/operations/migrate`);
  await page.getByLabel("Only these hosts").fill(second);
  await button("Preview").click();
  await page.getByRole("region", { name: "Waves" }).getByText(second).waitFor();
  await shot("waves");
  await button("Start the migration").click();
  await page.waitForURL(/jobs\/migration/);
  const jobId = page.url().split("/").at(-1);
  const timeline = page.getByRole("region", { name: "Timeline" });
  await timeline.getByTitle(/ offered/).waitFor();
  const { tasks } = await api(`/migrations/${jobId}/tasks`, { executor: "test" });
  await page.getByTitle(/ running/).waitFor();
  await api(`/migrations/${jobId}/tasks/${tasks[0].token}/result`, { success: false, message: "no image" });
  await page.getByTitle(/ failed.*no image/).waitFor();
  await status("halted");
  await shot("migration");
  await button("Cancel").click();
  await confirm("Cancel the migration");
  await status("cancelled");
  await button("Roll back").click();
  await confirm("Roll back");
  await timeline.getByText("rollback", { exact: true }).waitFor();
  await button(`Skip ${second}`).click();
  await confirm("Skip");
  await timeline.getByText("skipped", { exact: true }).waitFor();
  await status("cancelled");

  const rows = page.getByRole("region", { name: "Jobs" }).locator("tbody tr");
  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  await rows.nth(2).waitFor();
  await shot("jobs");
  await page.getByLabel("Kind").selectOption("migration");
  await rows.nth(1).waitFor({ state: "detached" });
  assert.match(await rows.innerText(), new RegExp(`^${jobId}\\s.*cancelled.*UTC\\s+\\d+ (s|min)`, "s"));
  await page.getByLabel("Status").selectOption("done");
  await see("Nothing matches.");
}

async function tableConfig({ page, url, api, button, see }) {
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

withConsole(nodes["controller-1"].url, async (ui) => {
  for (const step of [stream, tableRebalance, tenantRebalance, claims, migration, tableConfig]) await step(ui);
});
