// What a person does in a page of the dashboard, and what must hold for every page.
const assert = require("node:assert/strict");
const axe = require("axe-core");
const { go, pause, withBrowser } = require("./scene");

const WAIT_MS = 90_000;
const HOSTILE = `<img src=x onerror=alert(1)></bdi><script>alert(2)</script>`;
const [LAPTOP, PHONE] = [1280, 375];

/** What must never happen, in any page. */
const faults = [];
let browser;

async function until(holds) {
  for (const deadline = Date.now() + WAIT_MS; !(await holds()); await pause(100))
    assert(Date.now() < deadline, `never true: ${holds}`);
}

/** Opens a URL in a browser profile of its own. */
async function open(url) {
  const context = await browser.newContext({ reducedMotion: "reduce" });
  context.setDefaultTimeout(WAIT_MS);
  context.on("request", (sent) => new URL(sent.url()).origin === new URL(url).origin || faults.push(sent.url()));
  context.on(
    "response",
    (got) => got.status() === 403 && got.url().includes("/v1/") && faults.push(`403 ${got.url()}`),
  );
  context.on("weberror", (error) => faults.push(error.error().stack));
  context.on("dialog", (dialog) => faults.push(`dialog: ${dialog.message()}`));
  context.on("console", (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()));
  const dist = process.env.DASHBOARD_DIST;
  if (dist)
    await context.route("**/assets/*", (route) =>
      route.fulfill({ path: dist + new URL(route.request().url()).pathname }),
    );
  const opened = await context.newPage();
  await opened.goto(url);
  return opened;
}

/** Helpers for the page that `current` returns. */
function using(current) {
  const see = (text, within = current()) => within.getByText(text).filter({ visible: true }).first().waitFor();
  const button = (name, within = current()) => within.getByRole("button", { name, exact: true });
  const link = (name, within = current()) => within.getByRole("link", { name, exact: true });
  const card = (name) => current().locator("section", { has: current().getByRole("heading", { name, exact: true }) });
  const dialog = () => current().getByRole("dialog");

  function row(table, ...texts) {
    const rows = current().getByRole("table", { name: table }).locator("tbody tr");
    return texts.reduce((found, hasText) => found.filter({ hasText }), rows).first();
  }

  /** Fills in the open dialog, by the beginnings of its labels, and submits it. */
  async function submit(fields = {}) {
    for (const [label, value] of Object.entries(fields)) {
      const field = dialog().getByLabel(new RegExp(`^\\s*${label}`));
      if (await field.evaluate((element) => element.matches("select"))) await field.selectOption(value);
      else await field.fill(value);
    }
    await dialog().getByRole("button").last().click();
  }

  async function confirm(name, within, fields) {
    await dialog().waitFor({ state: "hidden" });
    await button(name, within).click();
    await submit(fields);
  }

  async function visit(place, visitor = current()) {
    await go(visitor, place);
    await visitor
      .locator(`[aria-current=page][href="#${place.split("?")[0]}"]`)
      .first()
      .waitFor();
    await visitor.getByLabel("Loading").first().waitFor({ state: "detached" });
  }

  /** Dark on a phone, and light on a laptop. */
  async function resize(width) {
    await current().setViewportSize({ width, height: 800 });
    await current().emulateMedia({ colorScheme: width === PHONE ? "dark" : "light" });
  }

  /** Checks the accessibility and the width of the page as it is now. */
  async function inspect(name, widths = [PHONE, LAPTOP]) {
    const page = current();
    if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
    for (const width of widths) {
      await resize(width);
      const runOnly = width === PHONE ? ["color-contrast", "scrollable-region-focusable"] : undefined;
      const { violations } = await page.evaluate((options) => axe.run(options), {
        runOnly,
        resultTypes: ["violations"],
        preload: false,
      });
      faults.push(...violations.map(({ id, nodes }) => `${name} at ${width}: ${id}: ${nodes[0].html}`));
      if ((await page.evaluate("document.documentElement.scrollWidth")) > width)
        faults.push(`${name} is wider than ${width}`);
      const folder = process.env.DASHBOARD_PICTURES;
      if (folder) await page.screenshot({ path: `${folder}/${name}-${width}.png`, fullPage: true });
    }
  }

  return { button, card, confirm, dialog, inspect, link, resize, row, see, submit, visit };
}

/** Runs the steps in order, and says what the page showed when one failed. */
async function runSteps(steps, current, ...given) {
  for (const [name, step] of Object.entries(steps)) {
    const started = Date.now();
    await step(...given).catch(async (error) => {
      console.error(`failed: ${name}`, faults, `\nthe page says:\n${await current()?.innerText("body")}`);
      throw error;
    });
    console.log(`${name}: ${Date.now() - started} ms`);
  }
}

/** Runs a script that opens pages, fails if any had a fault, and ends the process. */
function withPages(script) {
  return withBrowser(async (launched) => {
    browser = launched;
    await script();
    assert.deepEqual(faults, []);
  });
}

module.exports = { HOSTILE, LAPTOP, PHONE, open, runSteps, until, using, withPages };
