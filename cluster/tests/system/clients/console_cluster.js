// Checks the cluster page of a playground before and after a server dies.
const assert = require("node:assert/strict");
const { withConsole } = require("./console_browser");

const nodes = JSON.parse(process.env.NODES);

async function check({ page, url, see, shot, assertAccessible }) {
  page.setDefaultTimeout(60_000);
  const zone = (name) => page.getByRole("region", { name: `Zone ${name}` });
  await page.goto(`${url}/#/cluster`);
  await page.getByText("Healthy", { exact: true }).waitFor();
  for (const node of nodes) await zone(node.zone).getByText(node.instance).waitFor();
  await page.getByText("leader", { exact: true }).waitFor();
  await zone("b").getByText("everything stays available").waitFor();
  await zone("a").getByText("no broker left").waitFor();

  const server = nodes.at(-1);
  process.kill(server.pid, "SIGKILL");
  await zone(server.zone).getByText("down", { exact: true }).waitFor();
  await zone("b").getByText(/segments? of events_OFFLINE unavailable/).waitFor();
  await page.getByRole("row", { name: /events_OFFLINE.*1 of 2.*under-replicated/ }).waitFor();
  await see("Cluster degraded");
  for (const [width, colorScheme] of [[1280, "light"], [390, "dark"]]) {
    await page.setViewportSize({ width, height: 1000 });
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    await shot(`cluster-${width}`);
    await assertAccessible();
  }
  assert.deepEqual(await page.getByRole("alert").allTextContents(), []);
}

withConsole(nodes[0].url, check);
