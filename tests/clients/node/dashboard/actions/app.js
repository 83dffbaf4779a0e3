// A developer manages an app, while `lesser` may only read.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { HOSTILE, until } = require("../page");
const { atoll, deployCommit, go, request } = require("../scene");

const manifest = (app) => `manifest = 1
app = "${app}"
regions = { fra = { min = 1, max = 2 } }
[service.web]
run = ["python3", "notes.py"]
public = true
drain = "1s"
min_healthy_time = "0s"
env = { COLOUR = "\\u001b[31m" }
build = { command = "echo '<i>compiled</i>'" }
[service.db]
run = ["python3", "notes.py"]
drain = "1s"
min_healthy_time = "0s"
volume = [{ name = "data" }]
`;

module.exports = ({ app, page, lesser, button, card, confirm, dialog, inspect, link, row, see, submit, visit }) => {
  const variable = async (name) => (await request(`/${name}`, { name: `${app}.localhost` })).body;
  const inVolume = (script) => atoll("exec", `${app}/db`, "--", "sh", "-c", `cd "$VOLUME_DATA" && ${script}`);
  const gone = (locator) => locator.waitFor({ state: "detached" });
  const refused = (text) => see(text, dialog().getByRole("alert"));

  async function deployed(state = "done") {
    await gone(dialog());
    await see(new RegExp(`^(${state})$`), card("Your change"));
  }

  /** The reader sees the same tab, with no buttons but these. */
  async function isReadOnly(tab, text, buttons = []) {
    await inspect(tab === "domains" ? "custom-domain" : tab);
    await lesser.visit(`/apps/${app}/${tab}`);
    await lesser.see(text);
    assert.deepEqual(await lesser.page.locator("main button").allInnerTexts(), buttons);
  }

  async function isHidden(tab) {
    await go(lesser.page, `/apps/${app}/${tab}`);
    await lesser.see("your token may not see it");
  }

  return {
    async "the list has state, URL and last deploy, and a deploy its commit and build"() {
      await deployCommit(app, HOSTILE, {
        "atoll.toml": manifest(app),
        "notes.py": fs.readFileSync(`${__dirname}/../notes.py`),
      });
      await row("Apps", `${app}.localhost`, "healthy", "done").waitFor();
      await inspect("list");
      await visit(`/apps/${app}/deploys`);
      await link("Output", row("Builds", "done")).click();
      await see(/^<i>compiled<\/i>$/m);
      await isReadOnly("deploys", HOSTILE);
      await row("Deploys", HOSTILE, "Ann").getByRole("link").click();
      await row("Events", "deploy-done").waitFor();
    },

    async "a secret reaches the program, and never comes back"() {
      await visit(`/apps/${app}/environment`);
      await confirm("Set secret", page, { Name: "..", Value: "hunter1" });
      await refused("not a valid name");
      await submit({ Name: "api-key" });
      await see("No instance was restarted");
      await confirm("Add variable", card("Variables of web"), {
        Name: "KEY",
        Kind: "secret",
        "Secret's name": "api-key",
      });
      await deployed();
      assert.equal(await variable("KEY"), "hunter1");
      await confirm("Replace", row("Secrets", "api-key"), { Value: "hunter2" });
      await deployed();
      assert.equal(await variable("KEY"), "hunter2");
      assert.doesNotMatch(await page.content(), /hunter/);
      await isReadOnly("environment", "version 2");
    },

    async "an edit changes one variable, and does not overwrite another person's"() {
      await button("Edit", row("Variables of web", "KEY")).click();
      await dialog().waitFor();
      const other = await page.context().newPage();
      await other.setViewportSize(page.viewportSize());
      await other.goto(page.url());
      await button("Edit", other.getByRole("row").filter({ hasText: /KEY/ })).click();
      await other.getByRole("combobox", { name: "Kind" }).selectOption("text");
      await other.getByRole("textbox", { name: "Value" }).fill(HOSTILE);
      await button("Save and deploy", other).click();
      await see(/^done$/, other);
      await other.close();
      await submit({ Kind: "text", Value: "late" });
      await refused("nothing was saved");
      await inspect("conflict");
      await button("Close").click();
      assert.deepEqual([await variable("KEY"), await variable("COLOUR")], [HOSTILE, "\x1b[31m"]);
      await confirm("Remove", row("Variables of web", HOSTILE));
      await deployed();
      assert.equal(await variable("KEY"), "unset");
      await confirm("Remove", row("Secrets", "api-key"));
      await see("No secrets");
    },

    async "an app variable reaches the program, and is unset"() {
      await confirm("Set variable", page, { Name: "KEY", Value: "hunter3" });
      await deployed();
      assert.equal(await variable("KEY"), "hunter3");
      await confirm("Unset", row("App variables", "KEY"));
      await deployed();
      assert.equal(await variable("KEY"), "unset");
      assert.doesNotMatch(await page.content(), /hunter/);
    },

    async "an edit that breaks the program is shown as failed"() {
      await confirm("Add variable", card("Variables of web"), { Name: "BROKEN", Value: "1" });
      await deployed("rolled-back|failed");
      await see("<b>no database</b>");
      await gone(row("Variables of web", "BROKEN"));
    },

    async "a service is restarted and scaled"() {
      await visit(`/apps/${app}/scaling`);
      const before = await variable("ATOLL_INSTANCE");
      await confirm("Restart", card("web"));
      await deployed();
      assert.notEqual(await variable("ATOLL_INSTANCE"), before);
      await confirm("Scale", card("web"), { Instances: "9999" });
      await refused(/./);
      await submit({ Instances: "2" });
      await deployed();
      await isReadOnly("scaling", "2 of 2");
    },

    async "jobs show their output and status, and can be stopped"() {
      await visit(`/apps/${app}/jobs`);
      await confirm("Run job", page, { Service: "web", Shell: 'n=6; echo "<b>$((n * 7))</b>"; exit $n' });
      await see("<b>42</b>");
      await row("Jobs", "failed", "exit status 6").waitFor();
      await confirm("Run job", page, { Service: "web", Shell: "echo working; exec sleep 600" });
      await see("working", page.getByRole("log"));
      await isReadOnly("jobs", "running");
      await confirm("Stop");
      await row("Jobs", "sleep 600", "failed").waitFor();
    },

    async "the console is a terminal beside the instance"() {
      await visit(`/apps/${app}/console`);
      await button("Open console").click();
      await see("Connected to db");
      await page.keyboard.insertText(
        String.raw`echo first > $VOLUME_DATA/note; printf '\033[38;2;0;255;0m<b>%s\033[0m\n' ok; stty size`,
      );
      await page.keyboard.press("Enter");
      await see(page.viewportSize().width > 720 ? /^\d+ 1\d\d\s*$/ : /^\d+ \d\d\s*$/);
      assert.equal(await page.getByText("<b>ok").evaluate((text) => getComputedStyle(text).color), "rgb(0, 255, 0)");
      await inspect("console");
      await page.keyboard.type("exit 3\n");
      await see("exited with status 3");
      await isHidden("console");
    },

    async "a backup is made and restored, and the restore undone"() {
      await visit(`/apps/${app}/volumes`);
      await confirm("Back up");
      await see("The backup is complete");
      await inVolume("echo second > note");
      for (const [action, note] of [
        ["Restore", "first"],
        ["Use", "second"],
      ]) {
        await confirm(action);
        await gone(dialog());
        await see("db runs with the volumes");
        assert.equal(await inVolume("cat note"), note);
      }
      await isReadOnly("volumes", "replaced");
      await confirm("Remove", row("Volumes", "replaced"), { Type: `${app}/db` });
      await gone(row("Volumes", /replaced|removing/));
    },

    async "a domain is added, checked and removed"() {
      const domain = `${app}.example.test`;
      await visit(`/apps/${app}/domains`);
      await confirm("Add domain", page, { Domain: "<b>no domain" });
      await refused(/./);
      await submit({ Domain: domain });
      await row("DNS records", domain).waitFor();
      await button("Check DNS").click();
      await card(`DNS records for ${domain}`).getByRole("status").waitFor();
      await isReadOnly("domains", domain, ["Check DNS"]);
      await confirm("Remove", row("Domains", domain));
      await until(async () => !(await atoll("domains", "list")).includes(domain));
    },

    async "history has the requests, and marks for all of this"() {
      await visit(`/apps/${app}/history?by=service`);
      const chart = card("Requests per second");
      for (const part of [".series[d]", ".gap", ".mark circle", ".mark path"])
        await chart.locator(part).first().waitFor({ state: "attached" });
      await see(/^\d\d:\d\d$/, chart);
      await row("Events", HOSTILE, "Ann").waitFor();
      await inspect("history");
      await button("Earlier").click();
      await see("No events in this period");
      await button("Now").click();
      for (const name of ["Logs", "Deploy"]) {
        await link(name, row("Events", "deploy-failed")).click();
        await see("<b>no database</b>");
        await page.goBack();
      }
    },

    async "an app is deleted only by its name"() {
      await isHidden("delete");
      await visit(`/apps/${app}/delete`);
      await button("Delete app").click();
      assert(await button("Delete app", dialog()).isDisabled());
      await inspect("delete");
      await submit({ Type: app });
      await until(async () => !(await atoll("apps")).includes(app));
    },

    async "an app whose first build has failed has a page with its output and its variables"() {
      const name = `${app}-new`;
      const broken = manifest(name).replace("</i>'", "</i>'; exit 1");
      await assert.rejects(deployCommit(name, "first", { "atoll.toml": broken }));
      await visit("/apps");
      await link(name, row("Not deployed", name, "failed")).click();
      await see(/^<i>compiled<\/i>$/m);
      await button("Set variable").click();
      await submit({ Name: "API_KEY", Value: "x" });
      await row("App variables", "API_KEY").waitFor();
      await inspect("undeployed");
      await button("Delete app").click();
      await submit({ Type: name });
      await until(async () => !(await atoll("env", "--app", name)).includes("API_KEY"));
    },
  };
};
