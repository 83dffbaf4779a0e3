// Chromium, and what a person does at the provider's pages.
const { chromium } = require("playwright-core");

// Runs `visit` with a page, and prints its result as JSON. Only `names` resolve, to this machine.
async function withPage(names, args, visit) {
  const rules = [...names, "localhost", "127.0.0.1"].map((name) => `MAP ${name} 127.0.0.1`);
  const browser = await chromium.launch({
    executablePath: "/usr/bin/chromium",
    args: [
      "--disable-gpu",
      "--disable-background-networking",
      `--host-resolver-rules=${[...rules, "MAP * ~NOTFOUND"].join(", ")}`,
      ...args,
    ],
  });
  try {
    const context = await browser.newContext();
    context.setDefaultTimeout(60_000);
    console.log(JSON.stringify(await visit(await context.newPage())));
  } finally {
    await browser.close();
  }
}

async function signIn(page, name) {
  await page.fill("[name=login]", name);
  await page.fill("[name=password]", "any");
  await page.click("button[type=submit]");
  await page.click("button:text('Continue')");
}

module.exports = { signIn, withPage };
