// Checks the console on one node whose migration waits for an executor, and then on a synthetic fleet.
const assert = require("node:assert/strict");
const { withConsole } = require("./console_browser");
const { DECOMMISSION, interceptFleet, JOB } = require("./console_synthetic");

/** A page that drew a row for each of 5,000 hosts would have many times more. */
const ELEMENTS_MAX = 2000;

async function waitingMigration({ page, url, api, see, shot }) {
  await api("/cluster/configs", { "controller.maintenance.brokerNotice": "1s" });
  const { jobId } = await api("/migrations", { mode: "in-place", allowDowntime: true });
  const { hosts } = await api(`/migrations/${jobId}`, undefined, "GET");
  // The hosts must not wait for the history of their tenant.
  await page.route(`**/jobs/${jobId}.1`, () => {});
  await page.goto(`${url}/#/operations/jobs/${jobId}`);
  await page.getByRole("region", { name: "Timeline" }).getByText(hosts[0].instance, { exact: true }).waitFor();
  await page.getByTitle(/ offered/).waitFor();
  await page.locator("code", { hasText: "gamay migrate work" }).waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /`/);
  await shot("waiting");

  assert.equal((await fetch(`${url}/health/readiness`)).status, 503, "the claim makes the node unready");
  await page.goto(`${url}/#/cluster`);
  await page.reload();
  await see("Healthy");
  await see(/^Memory in use/);
  assert.doesNotMatch(await page.locator("main").innerText(), /`/);
  assert.match(await page.getByRole("navigation", { name: "Pages" }).getByRole("status").filter({ hasNotText: "…" }).innerText(), /^Serving/);
}

async function assertSmall({ page, assertAccessible }) {
  const elements = await page.locator("main *").count();
  assert.ok(elements < ELEMENTS_MAX, `the page has ${elements} elements`);
  await assertAccessible();
}

async function syntheticCluster(ui) {
  const { page, url, button, see, shot } = ui;
  const nodes = page.getByRole("region", { name: "Nodes" });
  await page.goto(`${url}/#/cluster`);
  await see("4,994 of 5,000 nodes up in 12 zones");
  await see("Cluster degraded");
  await see("12 replicas misplaced");
  await see("12 replicas misplaced (8 outside the tenant, 4 on the wrong tier)");
  await page.getByRole("row", { name: /table4000_OFFLINE.*40 replicas missing/ }).getByRole("link", { name: `Waits for job ${JOB}` }).waitFor();
  await button("Ask every node").waitFor();
  assert.match(await nodes.getByRole("row").nth(1).innerText(), /down/);
  await shot("synthetic-cluster");
  await assertSmall(ui);

  await nodes.getByRole("button", { name: "Last" }).click();
  await see("4,976–5,000 of 5,000");
  await page.getByRole("region", { name: "Zone zone-05" }).getByRole("button", { name: "84 claimed" }).click();
  await see("1–25 of 84");
  await shot("synthetic-nodes");
  await page.getByRole("region", { name: "Zone zone-12" }).getByRole("img").click({ position: { x: 2, y: 2 } });
  await nodes.getByRole("row", { name: /rack156-7 zone-12 down/ }).getByRole("link", { name: "Claim" }).click();
  assert.equal(await page.getByLabel("Hosts", { exact: true }).inputValue(), "Server_10.0.19.135_8098");
}

async function syntheticMigration(ui) {
  const { page, url, button, confirm, see, shot } = ui;
  const posted = async (action) => (await Promise.all([page.waitForRequest((request) => request.method() === "POST"), action()]))[0];
  const preview = async () => (await posted(() => button("Preview").click())).postDataJSON();
  await page.goto(`${url}/#/operations/migrate`);
  assert.deepEqual(await preview(), { mode: "in-place", dryRun: true });
  await see("5,000 hosts in 50 waves, if nothing fails");
  await page.getByText("Advanced options").click();
  await shot("synthetic-waves");
  await page.getByLabel("Run the command once for").selectOption("Each instance");
  await page.getByLabel("The command must").selectOption("Only succeed");
  await page.getByLabel("Time limit of the command").fill("30");
  assert.deepEqual(await preview(), { mode: "in-place", dryRun: true, unit: "instance", expect: "nothing", stepTimeoutSeconds: 1800 });
  await page.getByLabel("Mode").selectOption("Out of place");
  assert.deepEqual(await preview(), { mode: "out-of-place", dryRun: true, stepTimeoutSeconds: 1800 });

  const timeline = page.getByRole("region", { name: "Timeline" });
  await page.goto(`${url}/#/operations/jobs/${JOB}`);
  await timeline.getByTitle("Server_10.0.8.2_8098 running").waitFor();
  await see("failed reimage said <b>no image</b>");
  await see(/Must not stop now/);
  await see("1–25 of 5,000");
  await shot("synthetic-migration");
  await assertSmall(ui);
  await timeline.getByLabel("Phase").selectOption("pending");
  await see("1–25 of 2,900");
  await timeline.getByLabel("Phase").selectOption("");
  await timeline.getByRole("searchbox").fill("rack64-3");
  await button("Skip Server_10.0.8.3_8098").click();
  await page.getByLabel("Stop running commands").check();
  await shot("synthetic-skip");
  assert.match((await posted(() => confirm("Skip"))).url(), /\/skip\?instances=3000000000002051&force=true$/);
  await button("Skip failed hosts").click();
  assert.match((await posted(() => confirm("Skip"))).url(), /\/skip$/);
  await button("Cancel").click();
  assert.match((await posted(() => confirm("Cancel the migration"))).url(), /\/cancel$/);
  await button("Cancel").click();
  await page.getByLabel("Stop running commands").check();
  assert.match((await posted(() => confirm("Cancel the migration"))).url(), /\/cancel\?force=true$/);

  await page.goto(`${url}/#/operations/jobs/${DECOMMISSION}`);
  await see("Decommission (synthetic)");
  await button("Cancel").click();
  assert.ok((await posted(() => confirm("Cancel the job"))).url().endsWith(`/${DECOMMISSION}/cancel`));
}

withConsole(process.env.CONTROLLER, async (ui) => {
  await waitingMigration(ui);
  await interceptFleet(ui.page);
  await syntheticCluster(ui);
  await syntheticMigration(ui);
});
