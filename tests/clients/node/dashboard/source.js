// A developer creates an app from the repository at $REPOSITORY, and watches it come up.
const assert = require("node:assert/strict");
const { signIn } = require("./actions/user");
const { PHONE, runSteps, withPages } = require("./page");
const { atoll, request } = require("./scene");

withPages(async () => {
  const { page, button, card, confirm, dialog, inspect, link, row, see, submit, visit } = await signIn(PHONE, "deploy");
  const steps = {
    async "a wrong .env is named, and the corrected form creates the app"() {
      await button("New app").click();
      await inspect("new-app");
      await submit({ Name: "shop", Repository: process.env.REPOSITORY, Variables: 'COLOR="blue' });
      await see("line 1", dialog().getByRole("alert"));
      await submit({ Variables: '# local\nPORT=3000\nexport COLOR="dark blue"\n' });
      await see(/deploying commit [0-9a-f]{40}/, card("Source"));
      await see("done", card("Source").getByRole("status"));
      await inspect("source");
      assert.equal((await request("/page", { name: "shop.localhost" })).body, "one");
      assert.equal(await atoll("exec", "shop/web", "--", "printenv", "COLOR"), "dark blue");
    },

    async "a name that is taken replaces nothing"() {
      await visit("/apps");
      await confirm("New app", page, { Name: "shop", Repository: "https://example.com/other.git" });
      await see("exists already", dialog().getByRole("alert"));
      await button("Close").click();
      assert.equal(JSON.parse(await atoll("source", "--app", "shop", "--json")).spec.url, process.env.REPOSITORY);
    },

    async "a private repository waits for its deploy key"() {
      await confirm("New app", page, { Name: "private", Repository: "git@example.com:acme/private.git" });
      await see(/^ssh-ed25519 /, card("Source"));
      await inspect("deploy-key");
      await confirm("Paste .env", page, { Lines: "A=1\nB=2" });
      await row("App variables", "B").waitFor();
      await visit("/apps");
      await link("private", row("Not deployed", "private", "pending")).click();
      await confirm("Remove", card("Source"));
      await see("there is no app");
    },
  };
  await runSteps(steps, () => page);
});
