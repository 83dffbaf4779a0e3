// The steps of actions.js for which every run of the tests has time.
const assert = require("node:assert/strict");
const appSteps = require("./actions/app");
const { signIn } = require("./actions/user");
const { PHONE, runSteps, withPages } = require("./page");

const CHOSEN = ["the list", "a secret", "an edit that breaks", "the console", "history", "an app is deleted"];

withPages(async () => {
  const [user, lesser] = await Promise.all(["deploy", "read"].map((role) => signIn(PHONE, role)));
  const all = Object.entries(appSteps({ ...user, lesser, app: "notes" }));
  const steps = all.filter(([name]) => CHOSEN.some((start) => name.startsWith(start)));
  assert.equal(steps.length, CHOSEN.length);
  await runSteps(Object.fromEntries(steps), () => user.page);
});
