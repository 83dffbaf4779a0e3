// Every change that the dashboard offers, on a laptop and on a phone side by side. Each has its own app to manage and
// its own region to take apart. A step checks the effect outside the page, and that lesser roles are not offered it.
const assert = require("node:assert/strict");
const appSteps = require("./actions/app");
const platformSteps = require("./actions/platform");
const { signIn } = require("./actions/user");
const { LAPTOP, PHONE, runSteps, withPages } = require("./page");

/** Sends a change again with another person's session, as a page would that offered it by mistake. */
async function statusFor({ page }, change) {
  const headers = { authorization: `Bearer ${await page.evaluate("localStorage['atoll.session']")}` };
  const url = new URL(new URL(change.url()).pathname, page.url());
  return (await fetch(url, { method: change.method(), headers, body: change.postData() })).status;
}

async function manage(width, region) {
  const roles = ["read", "deploy", "operator"];
  const [reader, developer, operator] = await Promise.all(roles.map((role) => signIn(width, role)));
  for (const [steps, user, lesser] of [
    [appSteps, developer, reader],
    [platformSteps, operator, developer],
  ]) {
    const changes = [];
    user.page.on("request", (sent) => sent.method() !== "GET" && changes.push(sent));
    await runSteps(steps({ ...user, lesser, app: `notes-${width}`, region }), () => user.page);
    for (const change of changes) assert.equal(await statusFor(lesser, change), 403, change.url());
  }
}

withPages(() => Promise.all([manage(LAPTOP, "sin"), manage(PHONE, "was")]));
