// Takes the manual's pictures. dashboard/pictures runs it.
const fs = require("node:fs");
const { dashboard, deploy, go, pause, startTraffic, withBrowser } = require("./scene");

const REGIONS = ["fra"];
const CALLS = { web: ["catalog", "payments"], catalog: ["stock"], payments: ["stock"], stock: [] };

withBrowser(async (browser) => {
  await deploy(1, REGIONS, CALLS);
  await deploy(2, REGIONS, CALLS);
  startTraffic(50);
  const page = await browser.newPage();
  await page.goto((await dashboard()).url);
  // Unlike Playwright, it can make WebP.
  const devTools = await page.context().newCDPSession(page);
  for (const [name, place, colorScheme, height, seconds] of [
    ["map", "/", "dark", 816, 45],
    ["graph", "/apps/store/graph", "light", 760, 2],
    ["deploys", "/apps/store/deploys", "light", 760, 2],
    ["diagnosis", "/apps/store/diagnosis", "dark", 720, 2],
  ]) {
    await page.getByRole("navigation", { name: "Platform" }).waitFor();
    await page.setViewportSize({ width: 1280, height });
    await page.emulateMedia({ colorScheme });
    await go(page, place);
    // Charts need time to fill.
    await pause(seconds * 1000);
    const { data } = await devTools.send("Page.captureScreenshot", { format: "webp", quality: 90 });
    fs.writeFileSync(`docs/images/dashboard-${name}.webp`, data, "base64");
  }
});
