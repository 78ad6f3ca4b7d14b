// Logs in to the console and out again. If SCREENSHOTS names a folder, saves pictures there.
const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const { BROWSER, CONTROLLER, PASSWORD, SCREENSHOTS } = process.env;

async function check(page) {
  const picture = (name) => SCREENSHOTS && page.screenshot({ path: `${SCREENSHOTS}/${name}.png` });
  const logIn = async (password) => {
    await page.getByLabel("User name").fill("reader");
    await page.getByLabel("Password").fill(password);
    await page.getByRole("button", { name: "Log in" }).click();
  };
  await page.goto(`${CONTROLLER}/#/tables`);
  await logIn("mistyped");
  await page.getByText("Wrong user name or password.").waitFor();
  await picture("login");
  await page.evaluate(axe.source);
  assert.deepEqual((await page.evaluate("axe.run()")).violations.map((violation) => violation.id), []);

  await logIn(PASSWORD);
  await page.getByRole("link", { name: "visits" }).first().waitFor();
  assert.equal(await page.getByText("payroll").count(), 0);
  await picture("logged-in");

  await page.goto(`${CONTROLLER}/#/activity`);
  await page.getByRole("cell", { name: "SELECT page FROM visits WHERE n = ?" }).waitFor();
  assert.equal(await page.getByText("payroll").count(), 0);
  await page.getByRole("heading", { name: "Mean time" }).waitFor({ state: "detached" });
  assert.equal(await page.getByRole("alert").count(), 0);
  await picture("activity");
  await page.evaluate(axe.source);
  assert.deepEqual((await page.evaluate("axe.run()")).violations.map((violation) => violation.id), []);

  // The form returns by itself when the session ends.
  await page.context().clearCookies();
  await logIn(PASSWORD);
  await page.getByRole("button", { name: "Log out reader" }).click();
  await page.getByLabel("User name").waitFor();
  assert.deepEqual(await page.context().cookies(), []);
}

(async () => {
  const browser = await chromium.launch({ executablePath: BROWSER });
  try {
    // Chromium takes no CA file; the other clients verify the certificate.
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    page.setDefaultTimeout(90_000);
    await check(page);
  } finally {
    await browser.close();
  }
})();
