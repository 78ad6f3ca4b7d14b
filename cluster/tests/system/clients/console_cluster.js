// Checks the cluster page of a playground before and after a server dies. SCREENSHOTS names a folder for pictures.
const assert = require("node:assert/strict");
const path = require("node:path");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const nodes = JSON.parse(process.env.NODES);

async function check(page) {
  const zone = (name) => page.getByRole("region", { name: `Zone ${name}` });
  await page.goto(`${nodes[0].url}/#/cluster`);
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
  await page.evaluate(axe.source);
  for (const [width, colorScheme] of [[1280, "light"], [390, "dark"]]) {
    await page.setViewportSize({ width, height: 1000 });
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    if (process.env.SCREENSHOTS) await page.screenshot({ path: path.join(process.env.SCREENSHOTS, `cluster-${width}.png`) });
    const { violations } = await page.evaluate("axe.run()");
    assert.deepEqual(violations.filter(({ impact }) => ["serious", "critical"].includes(impact)).map(({ id }) => id), []);
  }
  assert.deepEqual(await page.getByRole("alert").allTextContents(), []);
}

async function main() {
  const browser = await chromium.launch({ executablePath: process.env.BROWSER, args: ["--no-sandbox"] });
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(60_000);
    await check(page);
  } finally {
    await browser.close();
  }
}

main();
