// Stages a bad deploy, an OOM kill and the loss of a region, and then kills control. Only afterwards is the dashboard
// opened, and each cause must be found there by following links.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { open, runSteps, until, using, withPages } = require("./page");
const { dashboard, deployCommit, platform, request, startTraffic } = require("./scene");

const MANIFEST = `manifest = 1
app = "store"
regions = { fra = { min = 1 }, sin = { min = 1 } }
[service.web]
run = ["python3", "notes.py"]
public = true
resources = { memory = "64MiB" }
`;

let page;
const { card, inspect, link, row, see } = using(() => page);
const control = () => platform().nodes.find(({ roles }) => roles.includes("control"));

async function api(path) {
  const { api, token } = platform();
  return (await fetch(`${api}/v1/${path}`, { headers: { authorization: `Bearer ${token}` } })).json();
}

/** So that each stage has points of its own in the charts. */
async function nextMinute() {
  const minute = new Date().getMinutes();
  await until(() => new Date().getMinutes() !== minute);
}

/** Frozen, because `atoll dev` would start killed nodes again. */
async function whileFrozen(nodes, then, work) {
  nodes.forEach(({ pid }) => process.kill(pid, "SIGSTOP"));
  await work().finally(() => nodes.forEach(({ pid }) => process.kill(pid, then)));
}

const steps = {
  async "the night goes wrong"() {
    await deployCommit("store", "Open the store", {
      "atoll.toml": MANIFEST,
      "notes.py": fs.readFileSync(`${__dirname}/notes.py`),
    });
    startTraffic(200);
    await nextMinute();
    await assert.rejects(
      deployCommit("store", "Move to the new database", { "atoll.toml": `${MANIFEST}env = { BROKEN = "1" }\n` }),
    );
    await request("/leak", { method: "POST" });
    await nextMinute();
    await whileFrozen(
      platform().nodes.filter(({ site }) => site === "sin1"),
      "SIGCONT",
      async () => {
        await until(async () => (await api("nodes")).every(({ region, alive }) => region !== "sin" || !alive));
        await nextMinute();
      },
    );
    await nextMinute();
  },

  async "control hangs for a whole minute, and is restarted"() {
    await whileFrozen([control()], "SIGKILL", () => nextMinute().then(nextMinute));
    await until(async () => (await api("ready").catch(() => ({}))).ready);
    await nextMinute();
  },

  async "the charts have the time before, and a gap"() {
    page = await open((await dashboard()).url);
    await link("Apps").click();
    await link("store", row("Apps", "rolled-back")).click();
    await link("History").click();
    await page.getByLabel("Time range").selectOption("15 minutes");
    await page.getByLabel("Split by").selectOption("region");
    await see("sin", card("Requests per second"));
    await inspect("incident");
    assert.match(await card("Requests per second").locator(".series").first().getAttribute("d"), /^M.*L.*M/);
    await page.getByLabel("Show").selectOption("incidents");
  },

  async "the bad deploy has its commit and its output"() {
    await link("Deploy", row("Events", "deploy-failed")).click();
    await card("Events during the deploy").waitFor();
    await see("Move to the new database");
    await see("<b>no database</b>");
    await inspect("incident-deploy");
    await page.goBack();
  },

  async "the OOM kill leads to the program's last words"() {
    await link("Logs", row("Events", "oom-kill", "limit of 64 MiB")).click();
    await see("loading every note into memory");
    await inspect("incident-logs");
    await page.goBack();
  },

  async "the lost region is named"() {
    await row("Events", "failover", "region sin is unreachable").waitFor();
  },
};

withPages(() => runSteps(steps, () => page));
