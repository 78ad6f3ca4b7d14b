// Opens the console in a browser. CONSOLE_DEV_PORT serves it from its sources, and SCREENSHOTS names a folder for pictures.
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const path = require("node:path");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

function helpers(page, controller) {
  const button = (name) => page.getByRole("button", { name, exact: true });
  return {
    button,
    see: (text) => page.getByText(text, { exact: true }).first().waitFor(),
    confirm: async (name) => {
      await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
      await page.getByRole("dialog").waitFor({ state: "detached" });
    },
    shot: (name) => process.env.SCREENSHOTS && page.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name}.png`) }),
    api: async (route, body, method = "POST") => {
      const response = await fetch(controller + route, { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json" } });
      const text = await response.text();
      assert.ok(response.ok, `${route}: ${text}`);
      return JSON.parse(text);
    },
    assertAccessible: async () => {
      if (await page.evaluate("!window.axe")) await page.evaluate(axe.source);
      const { violations } = await page.evaluate("axe.run()");
      const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
      assert.deepEqual(serious.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), []);
    },
  };
}

async function withConsole(controller, check) {
  const port = process.env.CONSOLE_DEV_PORT;
  const browser = await chromium.launch({ executablePath: process.env.BROWSER, args: ["--no-sandbox"] });
  const dev = port && spawn("node", [path.join(__dirname, "../../../frontend/console/dev.mjs"), port, controller]);
  const [page] = await Promise.all([browser.newPage({ viewport: { width: 1280, height: 1000 }, reducedMotion: "reduce" }), dev && once(dev.stdout, "data")]);
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  try {
    await check({ page, url: dev ? `http://127.0.0.1:${port}` : controller, ...helpers(page, controller) });
    assert.deepEqual(errors, []);
  } catch (error) {
    console.error(await page.locator("body").innerText(), errors);
    throw error;
  } finally {
    if (dev) dev.kill();
    await browser.close();
  }
}

module.exports = { withConsole };
