// Uses the dashboard as a person does. The steps run in order, in one page unless they open others.
// With DASHBOARD_PICTURES=FOLDER, it saves a picture of every page at both widths.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const { HOSTILE, LAPTOP, PHONE, open, runSteps, until, using, withPages } = require("./page");
const { atoll, dashboard, deploy, platform, request, scratch, startTraffic } = require("./scene");

const SOME_RATE = /[1-9][\d.]*\/s/;

let cli, page;
const { button, card, confirm, inspect, link, resize, row, see, visit } = using(() => page);

const deployVersion = (version) => deploy(version, ["fra"], { web: ["catalog"], catalog: [] });
const say = (text) => request(`/say?text=${encodeURIComponent(text)}`);
const newToken = (name, ...words) => atoll("tokens", "api", "create", name, ...words);

async function tabTo(target) {
  await target.waitFor();
  await until(async () => {
    await page.keyboard.press("Tab");
    return target.evaluate((element) => element.matches(":focus-visible"));
  });
}

const steps = {
  async "a link signs in one browser, which never gets the token"() {
    await assert.rejects(dashboard(["nothing"]), /no app/);
    cli = await dashboard();
    page = await open(cli.url);
    await link("Apps").click();
    await see("No apps yet");
    await page.goBack();
    assert.doesNotMatch(page.url(), /code/);
    const stored = await page.context().storageState();
    assert(!stored.cookies.length && !JSON.stringify(stored).includes(platform().token));
    const second = await open(cli.url);
    await see("used already", second);
    cli.child.stdin.write("\n");
    await second.goto(await cli.nextLink());
    await see("Where requests go", second);
    await second.close();
  },

  async "control's own address says what to do"() {
    const direct = await open(platform().api);
    await see("atoll dashboard", direct);
    await direct.close();
    const { headers } = await fetch(cli.origin);
    assert.match(headers.get("content-security-policy"), /^default-src 'none'/);
    assert.equal((await fetch(cli.origin, { headers: { "if-none-match": headers.get("etag") } })).status, 304);
  },

  async "the port serves only its own page"() {
    const authorization = `Bearer ${await page.evaluate("localStorage['atoll.session']")}`;
    for (const [status, options] of [
      [200, { headers: { authorization } }],
      [401, {}],
      [403, { headers: { authorization, host: "rebound.example" } }],
      [403, { headers: { authorization, origin: "https://store.localhost" } }],
      [403, { headers: { authorization }, method: "POST" }],
    ]) {
      const [response] = await once(http.request(`${cli.origin}/v1/tokens/api`, options).end(), "response");
      assert.equal(response.resume().statusCode, status, JSON.stringify(options));
    }
  },

  async "the map shows sites and flows"() {
    await deployVersion(1);
    startTraffic(200);
    await row("Sites", "sin1", "healthy").waitFor();
    await row("Flows", "sin1", "fra", SOME_RATE).waitFor();
    await page.getByRole("img", { name: "2 sites and 1 flow" }).waitFor();
    await inspect("map");
  },

  async "the keyboard leads to an app's regions, instances and domains"() {
    for (const name of ["Apps", "store"]) {
      await tabTo(link(name));
      await page.keyboard.press("Enter");
    }
    await row("Regions", "web", "1 of 1", SOME_RATE, /\d m?s/).waitFor();
    await row("Instances", "catalog", "healthy", "MiB").waitFor();
    await inspect("app");
    for (const name of ["Settings", "Domains"]) {
      await tabTo(link(name));
      await page.keyboard.press("Enter");
    }
    await row("Domains", "store.localhost", "valid", /in \d+ days/).waitFor();
    await inspect("domains");
  },

  async "the theme follows the system until one is chosen"() {
    const background = () => page.evaluate("getComputedStyle(document.body).backgroundColor");
    const light = await background();
    await page.emulateMedia({ colorScheme: "dark" });
    assert.notEqual(await background(), light);
    await page.getByLabel("Theme").selectOption("Light");
    await page.reload();
    await until(async () => (await background()) === light);
    await page.getByLabel("Theme").selectOption("Auto");
  },

  async "logs are live, and text"() {
    await visit("/apps/store/logs");
    await page.getByLabel("Lines that contain").fill("said ");
    await page.keyboard.press("Enter");
    await see("No line contains");
    await say(`said \x1b[31m${HOSTILE}\u202e${"x".repeat(500)}`);
    await see(`said ${HOSTILE}\\u{202e}x`);
    await button("Pause").click();
    await say("said meanwhile");
    await button("Resume").click();
    await see("said meanwhile");
    assert.equal(await page.getByText(HOSTILE).count(), 1);
    await inspect("logs");
  },

  async "streams leave connections for other tabs, and a hidden tab holds none"() {
    const tabs = [];
    for (const expected of ["said meanwhile", "said meanwhile", "said meanwhile", "too many windows"]) {
      tabs.unshift(await page.context().newPage());
      await tabs[0].goto(page.url());
      await see(expected, tabs[0]);
    }
    // Headless tabs are always visible.
    await tabs[1].evaluate(() =>
      Object.defineProperty(document, "hidden", { value: true }).dispatchEvent(new Event("visibilitychange")),
    );
    await see("said meanwhile", tabs[0]);
    await Promise.all(tabs.map((tab) => tab.close()));
  },

  async "an edge of the graph leads to its endpoints"() {
    await visit("/apps/store/graph");
    await until(async () => {
      await request("/fail/&lt;b&gt;'x'");
      return page.getByTitle("Internet → store/web").filter({ hasText: "fail" }).isVisible();
    });
    await inspect("graph");
    await page.getByTitle("store/web → store/catalog").filter({ hasText: SOME_RATE }).click();
    await row("Endpoints", "/products/{id}/reviews", "store/web → catalog").locator("summary").click();
    await see(/up to \d+ m?s/);
    assert.equal(await row("Endpoints", "public").count(), 0);
    await inspect("endpoints");
    const [saved] = await Promise.all([page.waitForEvent("download"), button("Download OpenAPI").click()]);
    assert(JSON.parse(fs.readFileSync(await saved.path())).paths["/products/{id}"].get);
  },

  async "the diagnosis names the hop, for the app and for a request"() {
    // Taken as markup, this would read differently.
    const path = "/fail/&lt;b&gt;'x'";
    const [failed] = await Promise.all(Array.from({ length: 40 }, () => request(path)));
    await visit("/apps/store/diagnosis");
    await see("Instance", page.locator("li[aria-current=true]"));
    await row("Failed and slow requests", path, "500").waitFor();
    await inspect("diagnosis");
    await page.getByLabel("Request id").fill(HOSTILE);
    await button("Look up").click();
    await page.getByRole("alert").waitFor();
    await page.getByLabel("Request id").fill(failed.headers["x-request-id"]);
    await button("Look up").click();
    await see("Status 500 after");
    await inspect("request");
    await visit("/");
    await link("fra").click();
    await row("Failed and slow requests", path, "store").waitFor();
  },

  async "a purge empties the cache"() {
    const isHit = async () => /\bhit\b/.test((await request("/assets/purged.js")).headers["cache-status"]);
    await until(isHit);
    await visit("/apps/store/cache");
    await row("Cache by edge", "fra1-edge", /[1-9][\d.]*%/).waitFor();
    await page.getByLabel("one per line").fill("no slash");
    await confirm("Purge");
    await page.getByRole("dialog").getByRole("alert").waitFor();
    await inspect("dialog");
    await page.keyboard.press("Escape");
    await page.getByLabel("one per line").fill("/assets/");
    for (const width of [PHONE, LAPTOP]) {
      await resize(width);
      await until(isHit);
      await confirm("Purge");
      await see("Purged on 2 edges");
      assert(!(await isHit()));
    }
    await inspect("cache");
  },

  async "explain answers, or says what is wrong"() {
    await visit("/apps/store/explain");
    await page.getByLabel("Headers").fill(`X-Note: ${HOSTILE}`);
    await button("Explain").click();
    await see("Goes to region fra");
    await inspect("explain");
    await page.getByLabel("URL").fill("https://store.localhost/<b>a b</b>");
    await button("Explain").click();
    await see("<b>a b</b>", page.getByRole("alert"));
  },

  async "a deploy is shown as it goes"() {
    await visit("/apps/store/deploys");
    for (const width of [PHONE, LAPTOP]) {
      const stuck = assert.rejects(deployVersion("stuck"));
      await row("Progress", "web", "0 of 1 healthy").waitFor();
      await inspect("progress", [width]);
      await confirm("Cancel deploy");
      await stuck;
      await card("Last deploy").waitFor();
    }
    await assert.rejects(deployVersion("broken"));
    await see("<b>no database</b>");
    await deployVersion(2);
    await see("25% of the requests");
    await inspect("release");
  },

  async "what a token may not do is not offered"() {
    for (const [name, words, offered] of [
      ["reader", ["--role", "read"], ["Map", "Route tester"]],
      ["limited", ["--role", "deploy", "--app", "store"], ["Promote", "Purge"]],
      ["owner", ["--role", "admin"], ["Map", "Members", "Route tester", "Promote", "Purge"]],
    ]) {
      const visitor = await open((await dashboard(["store"], await newToken(name, ...words))).url);
      await see("Regions", visitor);
      const seen = [];
      const tabs = new Set(["/apps/store/deploys", "/apps/store/cache"]);
      for (const tab of tabs) {
        await visit(tab, visitor);
        seen.push(...(await visitor.locator("nav a, button").allTextContents()));
        // Control refuses some reads of this token, so it visits every tab that it is offered.
        if (name !== "limited") continue;
        for (const hash of await visitor.locator("nav a").evaluateAll((all) => all.map(({ hash }) => hash)))
          tabs.add(hash.slice(1));
      }
      assert.deepEqual(
        ["Map", "Members", "Nodes", "Health", "Route tester", "Promote", "Purge"].filter((label) =>
          seen.includes(label),
        ),
        offered,
      );
      await visitor.close();
    }
  },

  async "a release is promoted"() {
    await confirm("Pause");
    await see("paused");
    await confirm("Promote");
    await see("promoted");
    await row("Revisions", "web #1", "previous").waitFor();
    await until(async () => (await request("/")).body === "2");
  },

  async "a reader can't roll back, and is signed out when the token is revoked"() {
    const created = JSON.parse(await newToken("guest", "--role", "read", "-o", "json"));
    const guest = await open((await dashboard(["store"], created.token)).url);
    await link("Deploys", guest).click();
    await see(/^previous$/, guest);
    assert.equal(await button("Roll back", guest).count(), 0);
    await atoll("tokens", "api", "revoke", created.id);
    await see("was revoked", guest);
    await guest.close();
  },

  async "the keyboard rolls back, on a phone"() {
    await see(/^done$/, card("Last deploy"));
    await page.setViewportSize({ width: 375, height: 700 });
    await tabTo(button("Roll back", row("Revisions", "web #1")));
    for (const key of ["Enter", "Tab", "Enter"]) await page.keyboard.press(key);
    await row("Revisions", "web #1", "current").waitFor();
    await until(async () => (await request("/")).body === "1");
    await see(/^done$/, card("Last deploy"));
  },

  async "releases are steered at both widths"() {
    for (const width of [LAPTOP, PHONE]) {
      await resize(width);
      await deployVersion(width);
      for (const action of ["Pause", "Resume", "Abort"]) await confirm(action);
      await see(/^aborted$/);
    }
    await deployVersion(3);
    await confirm("Promote");
    await see(/^promoted$/);
    await resize(LAPTOP);
    await confirm("Roll back", row("Revisions", /web #1\b/, "previous"));
    await row("Revisions", /web #1\b/, "current").waitFor();
    await see(/^done$/, card("Last deploy"));
  },

  async "an external service shows its endpoints, and a catalog's error as text"() {
    const server = http.createServer((_, response) => response.writeHead(403).end(HOSTILE)).listen(0, "127.0.0.1");
    await once(server, "listening");
    const address = `127.0.0.1:${server.address().port}`;
    const manifest = `manifest = 1
app = "legacy"
regions = { fra = { min = 1 } }
service.api = { endpoints = ["${address}"] }
service.db = { discover = { consul = { url = "http://${address}", service = "db" } } }
`;
    fs.writeFileSync(`${scratch}/legacy.toml`, manifest);
    await assert.rejects(atoll("deploy", "-f", "legacy.toml"), /service discovery fails/);
    await visit("/apps/legacy");
    await row("External services", "api", "healthy", address).waitFor();
    await row("External services", "consul:db", "failed", HOSTILE).waitFor();
    await row("Regions", "db", "failed").waitFor();
    await inspect("external");
    await visit("/apps");
    await atoll("delete", "legacy", "--yes");
    server.close();
  },

  async "the graph has external destinations, with bytes and refusals"() {
    const server = http.createServer((_, response) => response.end("x".repeat(2048))).listen(0, "127.0.0.1");
    await once(server, "listening");
    const address = `host.internal:${server.address().port}`;
    const manifest = `manifest = 1
app = "agent"
regions = { fra = { min = 1 } }
service.worker = { run = ["/bin/sleep", "3600"], port = false, egress = ["${address}"] }
`;
    fs.writeFileSync(`${scratch}/agent.toml`, manifest);
    await atoll("deploy", "-f", "agent.toml");
    await atoll("exec", "agent/worker", "--", "curl", "-sS", address, "unlisted.example");
    await visit("/apps/agent/graph");
    await row("Connections", address, "2.0 KiB").waitFor();
    await page.getByTitle("agent/worker → unlisted.example:80").filter({ hasText: "1 refused" }).waitFor();
    await inspect("connections");
    await visit("/apps");
    await atoll("delete", "agent", "--yes");
    server.close();
  },

  async "operators see findings and alerts"() {
    await visit("/health");
    await row("Findings", /^\s*ok/).waitFor();
    assert.equal(await page.getByRole("alert").count(), 0);
    await inspect("health");
  },

  async "thousands of apps come in pages"() {
    // The one response that is made up: deploying so many would take minutes.
    await page.route(/\/v1\/apps(\?|$)/, (route) => {
      const after = Number(new URL(route.request().url()).searchParams.get("after"));
      const json = Array.from({ length: 1000 }, (_, n) => ({ app: `app-${after + n}`, services: ["web"] }));
      route.fulfill({ json, headers: after < 4000 ? { link: `</v1/apps?after=${after + 1000}>; rel="next"` } : {} });
    });
    await visit("/apps");
    await button("Next").click();
    await see("51–100 of 5,000");
    await page.getByLabel("Find an app").fill("499");
    await link("app-4999").waitFor();
    await inspect("apps");
    await page.unrouteAll();
  },

  async "logs go on after control has died, and the page says when the CLI has ended"() {
    await visit("/apps/store/logs?grep=said+");
    await say("said before");
    await see("said before");
    process.kill(platform().nodes.find(({ roles }) => roles.includes("control")).pid, "SIGKILL");
    await say("said after");
    await see("said after");
    assert.equal(await page.getByText("said before").count(), 1);
    cli.child.kill("SIGINT");
    assert.deepEqual(await once(cli.child, "exit"), [130, null]);
    await see("If it has ended, run it again");
    await inspect("outage");
  },
};

withPages(() => runSteps(steps, () => page));
