// Logs in to the console through the identity provider. If SCREENSHOTS names a folder, saves pictures there.
const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const { BROWSER, CONTROLLER, SCREENSHOTS } = process.env;

async function check(page) {
  const picture = (name) => SCREENSHOTS && page.screenshot({ path: `${SCREENSHOTS}/${name}.png` });
  const link = page.getByRole("link", { name: "Log in with single sign-on" });
  // Another host name makes the provider another site, as it is in production.
  await page.goto(CONTROLLER.replace("127.0.0.1", "localhost"));
  await link.waitFor();
  await picture("oidc-login");
  await page.evaluate(axe.source);
  assert.deepEqual((await page.evaluate("axe.run()")).violations.map((violation) => violation.id), []);

  await link.click();
  await page.getByRole("textbox").fill("ada");
  await page.getByRole("button", { name: "Authorize", exact: true }).click();
  await page.getByRole("button", { name: "Log out oidc:ada" }).waitFor();
  const result = await page.evaluate(async () => {
    const body = JSON.stringify({ sql: "SELECT page FROM visits" });
    return (await fetch("/sql", { method: "POST", headers: { "Content-Type": "application/json" }, body })).json();
  });
  assert.deepEqual(result.resultTable.rows, [["shop"]]);
  await picture("oidc-logged-in");

  await page.getByRole("button", { name: "Log out oidc:ada" }).click();
  await link.waitFor();
  assert.deepEqual(await page.context().cookies(), []);
}

(async () => {
  const browser = await chromium.launch({ executablePath: BROWSER });
  try {
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    // The provider's page links to a style sheet on the internet.
    await page.route((url) => !["localhost", "127.0.0.1"].includes(url.hostname), (route) => route.abort());
    page.setDefaultTimeout(90_000);
    await check(page);
  } finally {
    await browser.close();
  }
})();
