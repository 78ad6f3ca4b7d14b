// Drives the console of a running node in Chromium. Each check gets a page of its own; one that fails leaves a picture.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { chromium } = require("playwright-core");
const axe = require("axe-core");

const controller = process.env.CONTROLLER;
const ROWS = "[role=grid]";

/** Empties an editor. Typing over a selection would let Chromium keep its colours as an inline style, which the policy refuses. */
async function clear(page) {
  await page.keyboard.press("Control+A");
  await page.keyboard.press("Delete");
}

/** Replaces what is in the editor, and runs it. */
async function ask(page, sql, keys = "Control+Enter") {
  await page.getByRole("textbox", { name: "SQL", exact: true }).click();
  await clear(page);
  await page.keyboard.insertText(sql);
  await page.keyboard.press(keys);
}

/** Drops files on the page for them: names and texts. */
async function drop(page, files) {
  const dataTransfer = await page.evaluateHandle((files) => {
    const data = new DataTransfer();
    for (const [name, text] of Object.entries(files)) data.items.add(new File([text], name));
    return data;
  }, files);
  await page.getByRole("button", { name: /^Drop / }).dispatchEvent("drop", { dataTransfer });
}

const checks = {
  async "rows are shown, sorted, copied and saved with all digits"({ page }) {
    await ask(page, "SELECT * FROM (SELECT 9007199254740993 AS wide, 'a' AS name UNION ALL SELECT 9007199254740992, 'b')");
    const first = page.getByRole("gridcell").first();
    await page.getByRole("gridcell", { name: "9007199254740993" }).waitFor();
    await page.getByRole("columnheader", { name: "wide" }).getByRole("button").click();
    await assert.doesNotReject(page.waitForFunction(() => document.querySelector("[role=gridcell]").textContent === "9007199254740992"));
    await first.click();
    await page.keyboard.press("Control+A");
    await page.keyboard.press("Control+C");
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), "9007199254740992\tb\n9007199254740993\ta");
    const saved = page.waitForEvent("download");
    await page.getByRole("button", { name: "CSV" }).click();
    assert.match(fs.readFileSync(await (await saved).path(), "utf8"), /^\uFEFF.*9007199254740993,a\r\n/s);
  },

  async "an answer of fewer columns takes the place of a wider one"({ page }) {
    await ask(page, "SELECT * FROM flights LIMIT 5");
    await page.getByRole("columnheader", { name: "tailnum" }).waitFor();
    await ask(page, "SELECT 'alone' AS word");
    await page.getByRole("gridcell", { name: "alone" }).waitFor();
    assert.equal(await page.getByRole("columnheader").count(), 1);
  },

  async "a long answer scrolls, and a query without a limit gets one"({ page }) {
    await ask(page, "SELECT * FROM flights;", "Control+A");
    await page.keyboard.press("Control+Enter");
    await page.getByText("First 10,000 rows").waitFor();
    assert.ok((await page.locator(".grid-row").count()) < 100);
    await page.locator(ROWS).focus();
    await page.keyboard.press("Control+ArrowDown");
    await page.locator(".grid-row").filter({ hasText: "10,000" }).first().waitFor();
  },

  async "an error stands at its place"({ page }) {
    await ask(page, "SELECT carrier,\n  count(*), nothing\nFROM flights");
    await page.getByRole("alert").filter({ hasText: "nothing" }).waitFor();
    const message = await page.locator(".cm-problem-text").textContent();
    assert.ok(message.startsWith(`${" ".repeat(12)}^ `), message);
    assert.equal(await page.locator(".cm-problem").textContent(), "nothing");
  },

  async "a name that the node proposes is taken with a click"({ page }) {
    await ask(page, "SELECT carier, count(*) FROM flights GROUP BY carrier");
    await page.getByRole("button", { name: "Use carrier" }).click();
    await page.getByRole("columnheader", { name: "carrier" }).waitFor();
  },

  async "names are completed"({ page }) {
    await page.getByRole("button", { name: "flights", exact: true }).waitFor();
    await ask(page, "SELECT  FROM flights", "Home");
    for (let i = 0; i < 7; i++) await page.keyboard.press("ArrowRight");
    await page.keyboard.type("tail");
    await page.getByRole("option", { name: /^tailnum/ }).waitFor();
    await page.keyboard.press("Tab");
    await page.keyboard.press("Control+Enter");
    await page.getByRole("columnheader", { name: "tailnum" }).waitFor();
    // Enter begins a line while the list is open, and takes what the arrow keys chose.
    await ask(page, "SELECT 1 AS ", "End");
    await page.keyboard.type("carr");
    await page.getByRole("option", { name: /^carrier/ }).first().waitFor();
    await page.keyboard.press("Enter");
    await page.keyboard.type("FROM flights");
    await page.keyboard.press("Control+Enter");
    await page.getByRole("columnheader", { name: "carr", exact: false }).waitFor();
    assert.equal(await page.getByRole("textbox", { name: "SQL", exact: true }).innerText(), "SELECT 1 AS carr\nFROM flights");
    // Functions come with what they do, and the cursor goes between their parentheses.
    await ask(page, "SELECT ", "End");
    await page.keyboard.type("revers");
    await page.getByRole("option", { name: /^reverse/ }).waitFor();
    await page.keyboard.press("ArrowDown");
    await page.getByText("reverse(", { exact: false }).last().waitFor();
    await page.keyboard.press("Enter");
    await page.keyboard.type("'abc'");
    await page.keyboard.press("Control+Enter");
    await page.getByRole("gridcell", { name: "cba" }).waitFor();
  },

  async "a chart fits the columns"({ page }) {
    await ask(page, "SELECT origin, count(*) AS n FROM flights GROUP BY origin ORDER BY n DESC");
    await page.getByRole("tab", { name: "Chart" }).click();
    assert.equal(await page.locator(".bars li").count(), 3);
    await ask(page, "SELECT dateTrunc('MONTH', time_hour) AS m, origin, count(*) AS n FROM flights GROUP BY m, origin");
    await page.getByRole("img", { name: /Lines of (EWR|JFK|LGA), .* over 13 places/ }).waitFor();
    await page.locator(".lines canvas").waitFor();
    await ask(page, "SELECT month, day, count(*) AS n FROM flights GROUP BY month, day");
    await page.getByText("Rows of the same month are added up, up to 31 in one point").waitFor();
  },

  async "columns are told at a glance"({ page }) {
    await ask(page, "SELECT origin, distance, time_hour FROM flights LIMIT 5000");
    await page.getByRole("tab", { name: "Columns" }).click();
    await page.getByRole("img", { name: /^Rows between \d+ and \d+$/ }).waitFor();
    assert.match(await page.getByLabel("Columns of the answer").textContent(), /origin.*3 values/);
  },

  async "a plan tells the rows and the time of each step"({ page }) {
    await ask(page, "SELECT a.name, count(*) FROM flights f JOIN airlines a ON f.carrier = a.carrier WHERE distance > 1000 GROUP BY a.name", "Control+Shift+Enter");
    await page.getByRole("treeitem", { name: /join/i }).first().waitFor();
    const filter = page.getByRole("treeitem").filter({ hasText: "distance > 1000" }).last();
    assert.match(await filter.textContent(), /147,\d\d\d rows/);
    assert.match(await filter.textContent(), /µs|ms/);
  },

  async "live tables have a chart that moves"({ page }) {
    await page.goto(`${controller}/#/tables/flights_live`);
    const rows = page.getByRole("heading", { name: /rows now/ });
    await rows.filter({ hasNotText: await rows.innerText() }).waitFor();
    await page.locator(".live-rows canvas").waitFor();
  },

  async "tables tell their columns and segments"({ page }) {
    await page.goto(`${controller}/#/tables`);
    await page.getByRole("link", { name: "flights", exact: true }).click();
    await page.getByRole("row", { name: /^tailnum/ }).waitFor();
    await page.getByRole("tab", { name: "Segments" }).click();
    await page.getByRole("img", { name: /Ranges of \d+ segments?/ }).waitFor();
    await page.getByRole("button", { name: /^flights_/ }).first().click();
    await page.getByRole("dialog").getByRole("row", { name: /^carrier/ }).waitFor();
  },

  async "a config is checked before it is saved"({ page }) {
    await page.goto(`${controller}/#/tables/airports`);
    await page.getByRole("tab", { name: "Config" }).click();
    const editor = page.getByRole("textbox", { name: "Table config" });
    const text = await (await fetch(`${controller}/tables/airports`)).json();
    const write = async (config) => {
      await editor.click();
      await clear(page);
      await page.keyboard.insertText(typeof config === "string" ? config : JSON.stringify(config, null, 2));
    };
    const save = page.getByRole("button", { name: "Save" });
    await write('{"tableName": }');
    await page.getByRole("alert").filter({ hasText: "not JSON" }).waitFor();
    const indexing = (columns) => ({ ...text.OFFLINE, tableIndexConfig: { ...text.OFFLINE.tableIndexConfig, invertedIndexColumns: columns } });
    await write(indexing(["nothing"]));
    await page.getByRole("alert").filter({ hasText: "nothing" }).waitFor();
    assert.ok(await save.isDisabled());
    await write(indexing(["tzone"]));
    // What is not saved stays while other things are looked at.
    await page.getByRole("tab", { name: "Schema" }).click();
    await page.getByRole("textbox", { name: "Schema" }).waitFor();
    await page.getByRole("tab", { name: "Config" }).click();
    await page.getByText("The node takes it.").waitFor();
    await save.click();
    await page.getByText("Saved").waitFor();
    const now = await (await fetch(`${controller}/tables/airports`)).json();
    assert.deepEqual(now.OFFLINE.tableIndexConfig.invertedIndexColumns, ["tzone"]);
    await write({ ...now.OFFLINE, quota: { storrage: "1G" } });
    await page.getByText("have no effect: quota.storrage").waitFor();
    await save.click();
    await page.getByText("1 setting without effect").waitFor();
  },

  async "a file that is dropped becomes a table"({ page }) {
    await page.goto(`${controller}/#/load`);
    await drop(page, { "my-trips.csv": "id,when\n1,2024-01-01 00:00:00\n2\n" });
    await page.getByRole("alert").filter({ hasText: "line 3" }).waitFor();
    await page.getByRole("button", { name: "Take my-trips.csv off the list" }).click();
    await drop(page, { "my-trips.csv": "id,when\n9007199254740993,2024-01-01 00:00:00\n2,2024-01-02 00:00:00\n" });
    await page.getByLabel("Time column").selectOption("when");
    await page.getByText("time column", { exact: true }).waitFor();
    await page.getByRole("button", { name: "Load the file" }).click();
    await page.getByText("2 rows are in my_trips").waitFor();
    await page.getByRole("link", { name: "Look at the rows" }).click();
    await page.getByRole("gridcell", { name: "9007199254740993" }).waitFor();
  },

  async "a choice that failed is made otherwise"({ page }) {
    await page.goto(`${controller}/#/load`);
    await drop(page, { "german.csv": "id,day,name\n1,31_12_2023,a\n2,01_01_2024,b\n" });
    await page.getByLabel("Time column").selectOption("day");
    await page.getByRole("alert").filter({ hasText: "“Time format”" }).waitFor();
    assert.equal(await page.getByLabel("Time column").inputValue(), "day");
    await page.getByLabel("Time format").fill("1:DAYS:SIMPLE_DATE_FORMAT:dd_MM_yyyy");
    await page.keyboard.press("Tab");
    await page.getByLabel("Type of name").selectOption("INT");
    await page.getByRole("button", { name: "Load the file" }).click();
    await page.getByRole("alert").filter({ hasText: "name" }).waitFor();
    await page.getByLabel("Type of name").selectOption("STRING");
    await page.getByRole("button", { name: "Try again" }).click();
    await page.getByText("2 rows are in german").waitFor();
  },

  async "each option that an error or a note names has a field"({ page }) {
    await page.goto(`${controller}/#/load`);
    await drop(page, { "staff.csv": "Staff;;\n001;Ann;9,5\n002;Bob;2,5\n003;Cy;1\n" });
    for (const [label, value] of [["Lines to skip", "1"], ["Column names", "id,name,rate"]]) {
      await page.getByLabel(label).fill(value);
      await page.keyboard.press("Tab");
    }
    await page.getByRole("note").filter({ hasText: "“Decimal mark” comma" }).waitFor();
    assert.equal(await page.getByLabel("Type of rate").inputValue(), "DOUBLE");
    await page.getByRole("button", { name: "Load the file" }).click();
    await page.getByText("3 rows are in staff").waitFor();
  },

  async "several files are loaded one after another, parts of a table together"({ page }) {
    await page.goto(`${controller}/#/load`);
    await drop(page, { "stops-01.csv": "id,name\n1,a\n", "stops-02.csv": "id,name\n3000000000,b\n3,c\n", "lines.csv": "line\nU1\n" });
    await page.getByRole("button", { name: "Load 3 files" }).click();
    // They go on while another page is seen.
    await page.keyboard.press("Alt+Digit2");
    await page.getByRole("heading", { name: "Tables", level: 1 }).waitFor();
    await page.keyboard.press("Alt+Digit3");
    await page.getByRole("listitem", { name: "stops-01.csv" }).getByText("1 row is in stops").waitFor();
    await page.getByRole("listitem", { name: "stops-02.csv" }).getByText("2 rows are in stops").waitFor();
    await page.getByRole("listitem", { name: "lines.csv" }).getByText("1 row is in lines").waitFor();
    await ask(await page.context().newPage().then(async (other) => (await other.goto(controller), other)), "SELECT sum(id) AS ids FROM stops");
    await page.context().pages().at(-1).getByRole("gridcell", { name: "3000000004" }).waitFor();
  },

  async "a file that is being sent is stopped, and nothing of it stays"({ page, context }) {
    const uploads = () => fs.readdirSync(process.env.WORK).filter((name) => name.startsWith("request-"));
    const network = await context.newCDPSession(page);
    const slowly = (uploadThroughput) => network.send("Network.emulateNetworkConditions", { offline: false, latency: 0, downloadThroughput: -1, uploadThroughput });
    await page.goto(`${controller}/#/load`);
    const rows = `id\n${"12345\n".repeat(500_000)}`;
    await slowly(300_000);
    await drop(page, { "slow.csv": rows, "next.csv": "id\n1\n" });
    const slow = page.getByRole("listitem", { name: "slow.csv" });
    const stopOnceItArrives = async () => {
      await slow.getByText(/Sending, [1-9]\d* %/).waitFor();
      assert.equal(uploads().length, 1);
      await slow.getByRole("button", { name: "Stop" }).click();
      await slow.getByText("Stopped; nothing of the file was loaded.").waitFor();
      for (let i = 0; uploads().length > 0; i++) {
        assert.ok(i < 100, `${uploads()} stays`);
        await page.waitForTimeout(50);
      }
    };
    await stopOnceItArrives();
    // The next file is not held up by it.
    await page.getByRole("button", { name: "Load the file" }).waitFor();
    await slowly(-1);
    await slow.getByRole("button", { name: "Try again" }).click();
    await page.getByRole("button", { name: "Load 2 files" }).waitFor();
    await slowly(300_000);
    await page.getByRole("button", { name: "Load 2 files" }).click();
    await stopOnceItArrives();
    await slowly(-1);
    await page.getByRole("listitem", { name: "next.csv" }).getByText("1 row is in ").waitFor();
    const { tables } = await (await fetch(`${controller}/tables`)).json();
    assert.ok(tables.includes("next") && !tables.includes("slow"), tables);
  },

  async "a query that runs is seen and cancelled"({ page, context }) {
    await ask(page, "SELECT count(*) FROM flights a JOIN flights b ON a.distance < b.distance + a.air_time");
    await page.getByRole("button", { name: /^Cancel/ }).waitFor();
    const other = await context.newPage();
    await other.goto(`${controller}/#/activity`);
    const listed = other.getByRole("listitem").filter({ hasText: "FROM flights a JOIN flights b" });
    await listed.getByRole("button", { name: "Cancel" }).click();
    await page.getByRole("alert").filter({ hasText: "cancelled" }).waitFor();
    await other.getByText("No query runs at the moment.").waitFor();
  },

  async "drafts and history outlive the page"({ page }) {
    await ask(page, "SELECT 'kept' AS word");
    await page.getByRole("gridcell", { name: "kept" }).waitFor();
    await page.reload();
    await page.getByText("SELECT 'kept' AS word").first().waitFor();
    await page.keyboard.press("Alt+KeyH");
    await page.getByRole("dialog").getByRole("button", { name: /SELECT 'kept' AS word/ }).waitFor();
  },

  async "tabs of the browser leave each other's queries alone"({ page, context }) {
    const text = (page) => page.getByRole("textbox", { name: "SQL", exact: true }).innerText();
    await ask(page, "SELECT 'first' AS word");
    const other = await context.newPage();
    await other.goto(controller);
    await ask(other, "SELECT 'second' AS word");
    await other.getByRole("gridcell", { name: "second" }).waitFor();
    await ask(page, "SELECT 'third' AS word");
    await page.getByRole("gridcell", { name: "third" }).waitFor();
    await Promise.all([page.reload(), other.reload()]);
    await page.getByText("SELECT 'third' AS word").first().waitFor();
    assert.deepEqual([await text(page), await text(other)], ["SELECT 'third' AS word", "SELECT 'second' AS word"]);
  },

  async "a link shows its query and leaves running it to people"({ page }) {
    await page.goto("about:blank");
    await page.goto(`${controller}/#/query?sql=${encodeURIComponent("SELECT 'linked' AS word")}`);
    await page.getByRole("textbox", { name: "SQL", exact: true }).filter({ hasText: "linked" }).waitFor();
    assert.equal(await page.locator(ROWS).count(), 0);
    await page.getByRole("button", { name: /^Run/ }).click();
    await page.getByRole("gridcell", { name: "linked" }).waitFor();
  },

  async "a node that lacks data says so on every page"({ page }) {
    await page.getByRole("status").filter({ hasText: "Serving" }).waitFor();
    await page.route("**/health/readiness", (route) => route.fulfill({ status: 503, body: "flights_OFFLINE/s1: not a segment" }));
    await page.reload();
    const link = page.getByRole("link", { name: "Data is missing" });
    await link.waitFor();
    assert.match(await page.getByTitle("flights_OFFLINE/s1").textContent(), /Data is missing/);
  },

  async "keys lead everywhere"({ page }) {
    await page.locator("nav").first().waitFor();
    for (const [keys, title] of [["gt", "Tables"], ["gl", "Load files"], ["ga", "Activity"], ["gc", "Cluster"]]) {
      for (const key of keys) await page.keyboard.press(key);
      await page.getByRole("heading", { name: title, level: 1 }).waitFor();
    }
    await page.keyboard.press("?");
    await page.getByRole("dialog", { name: "Keyboard" }).waitFor();
    await page.keyboard.press("Escape");
    await page.getByRole("dialog").waitFor({ state: "hidden" });
  },
};

const PAGES = ["query", "tables", "tables/flights", "load", "activity", "cluster"];

for (const [width, scheme] of [[1280, "light"], [1280, "dark"], [390, "light"], [390, "dark"]]) {
  checks[`axe finds nothing serious at ${width} px, ${scheme}`] = async ({ page }) => {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme: scheme, reducedMotion: "reduce" });
    await page.reload();
    const look = async (what) => {
      const { violations } = await page.evaluate(() => globalThis.axe.run());
      const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
      assert.deepEqual(serious.map((v) => `${what}: ${v.id}: ${v.nodes.map((n) => n.target.join(" ")).join("; ")}`), []);
      const room = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      assert.ok(room <= 0, `${what} is ${room} px wider than the window`);
    };
    await page.evaluate(axe.source);
    for (const name of PAGES) {
      await page.evaluate((hash) => (location.hash = hash), `#/${name}`);
      await page.waitForTimeout(700);
      await look(name);
    }
    await page.evaluate(() => (location.hash = "#/load"));
    await drop(page, { "good.csv": "id,name\n1,a\n", "bad.csv": "id,name\n1\n" });
    await page.getByRole("button", { name: "Load the file" }).waitFor();
    await page.getByRole("button", { name: "Show 2 columns" }).click();
    await look("files");
    await page.evaluate(() => (location.hash = "#/activity"));
    await page.getByRole("tab", { name: "Segments" }).waitFor({ state: "detached" });
    await page.evaluate(() => (location.hash = `#/query?sql=${encodeURIComponent("SELECT origin, count(*) AS n FROM flights GROUP BY origin")}`));
    await page.getByRole("gridcell", { name: "EWR" }).waitFor();
    await look("rows");
    await page.getByRole("tab", { name: "Chart" }).click();
    await look("chart");
    await page.getByRole("tab", { name: "Columns" }).click();
    await page.getByLabel("Columns of the answer").waitFor();
    await look("columns of an answer");
    await page.getByRole("button", { name: "Explain" }).first().click();
    await page.getByRole("treeitem").first().waitFor();
    await look("plan");
    for (const window of ["History", "As code"]) {
      await page.getByRole("button", { name: window }).click();
      await look(window);
      await page.keyboard.press("Escape");
    }
    await page.evaluate(() => (location.hash = "#/tables/flights"));
    for (const tab of ["Segments", "Config"]) {
      await page.getByRole("tab", { name: tab }).click();
      await look(tab);
    }
    await page.getByRole("button", { name: "Drop" }).click();
    await look("Drop");
    await page.keyboard.press("Escape");
    await page.locator(".page").focus();
    await page.keyboard.press("?");
    await look("Keyboard");
  };
}

async function main() {
  const browser = await chromium.launch({ executablePath: process.env.BROWSER, args: ["--no-sandbox"] });
  let failed = 0;
  for (const [name, check] of Object.entries(checks).filter(([name]) => name.includes(process.env.ONLY ?? ""))) {
    const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, permissions: ["clipboard-read", "clipboard-write"], bypassCSP: false });
    context.setDefaultTimeout(15_000);
    const page = await context.newPage();
    const said = [];
    page.on("pageerror", (error) => said.push(String(error)));
    const isAnswer = (message) => /status of 4\d\d/.test(message.text()) || message.location().url.endsWith("/health/readiness");
    page.on("console", (message) => message.type() === "error" && !isAnswer(message) && said.push(message.text()));
    try {
      await page.goto(controller);
      await check({ page, context });
      assert.deepEqual(said, [], "the browser's console has errors");
      console.log(`  ok   ${name}`);
    } catch (error) {
      failed++;
      const picture = path.join(os.tmpdir(), `gamay-console-${failed}.png`);
      await page.screenshot({ path: picture }).catch(() => undefined);
      console.log(`  FAIL ${name} (${picture})\n${error.stack}`);
    }
    await context.close();
  }
  await browser.close();
  process.exit(failed ? 1 : 0);
}

main();
