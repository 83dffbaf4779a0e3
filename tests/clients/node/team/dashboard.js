// People who use the dashboard under the API's public name, and an app of the same site that tries to use their
// session. Prints what they saw as JSON.
//   node dashboard.js ORIGIN APP_ORIGIN
const { signIn, withPage } = require("./browser");

const [origin, appOrigin] = process.argv.slice(2);
const names = [origin, appOrigin].map((url) => new URL(url).hostname);
const who = (page) => page.innerText("header small");
const refreshes = async (page, count) => {
  for (let done = 0; done < count; done++) await page.waitForResponse(`${origin}/session/refresh`);
};
const picture = (page, name) =>
  process.env.DASHBOARD_PICTURES && page.screenshot({ path: `${process.env.DASHBOARD_PICTURES}/${name}.png` });

// What a script in the dashboard's page could do.
async function fromPage() {
  const refresh = () => fetch("/session/refresh", { method: "POST" }).then((response) => response.json());
  const tokens = await navigator.locks.request("atoll.session", refresh);
  const headers = { authorization: `Bearer ${tokens.access_token}` };
  const body = JSON.stringify({ name: "kept", role: "read" });
  return {
    cookies: document.cookie,
    fields: Object.keys(tokens).sort(),
    byCookie: (await fetch("/v1/apps")).status,
    read: (await fetch("/v1/apps", { headers })).status,
    newToken: (await fetch("/v1/tokens/api", { method: "POST", headers, body })).status,
    newAdmin: (await fetch("/v1/invitations", { method: "POST", headers, body: body.replace("read", "admin") })).status,
  };
}

async function fromApp(origin) {
  document.cookie = `__Host-atoll-dashboard=planted; Secure; Path=/; Domain=${location.hostname.replace(/^[^.]*/, "")}`;
  await fetch(`${origin}/session/logout`, { method: "POST", mode: "no-cors", credentials: "include" });
  return fetch(`${origin}/session/refresh`, { method: "POST", credentials: "include" }).then(
    () => "read",
    () => "blocked",
  );
}

// Here the WebSocket passes an edge, and control itself reads the page's token.
async function useConsole(page) {
  await page.goto(`${origin}/#/apps/shop/console`);
  await page.click("text=Open console");
  await page.waitForSelector("text=Connected to");
  await page.keyboard.type("exit 7\n");
  await page.waitForSelector("text=exited with status 7");
}

// Only people of the provider can be blocked. Returns the link of an invitation for bob.
async function manageMembers(page) {
  const joe = await page.context().browser().newPage();
  await joe.goto(`${origin}/session/login`);
  await signIn(joe, "joe");
  await who(joe);
  await joe.close();
  await page.goto(`${origin}/#/members`);
  for (const width of [375, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    for (const [action, state] of [
      ["Remove", "blocked"],
      ["Unblock", "active"],
    ]) {
      await page.click(`tr:has(:text-is("joe")) button:text-is("${action}")`);
      await page.click("dialog .primary");
      await page.waitForSelector(`tr:has(:text-is("joe")) :text-is("${state}")`);
    }
  }
  await page.click("button:text-is('Invite')");
  await page.fill("[name=name]", "bob");
  await page.selectOption("[name=role]", "deploy");
  await page.click("dialog .primary");
  return page.innerText("[role=status] code");
}

withPage(names, ["--ignore-certificate-errors"], async (page) => {
  const [seen, context] = [{ errors: [] }, page.context()];
  page.on("pageerror", (error) => seen.errors.push(error.message));
  await page.goto(origin);
  await page.waitForSelector("text=Sign in at localhost");
  await picture(page, "sign-in");
  await page.click("text=Sign in at localhost");
  await signIn(page, "ann");
  seen.ann = await who(page);
  seen.script = await page.evaluate(fromPage);
  seen.cookies = (await context.cookies(origin)).map((one) => [one.name, one.httpOnly, one.secure, one.sameSite]);

  const app = await context.newPage();
  await app.goto(`${appOrigin}/json`);
  seen.appGetsCookie = (await app.innerText("body")).includes("atoll-dashboard");
  seen.app = await app.evaluate(fromApp, origin);
  seen.foreignCallback = (await app.goto(`${origin}/session/callback?code=a&state=b`)).status();

  // Two tabs refresh side by side, and neither loses its page.
  await app.goto(`${origin}/#/apps`);
  await app.waitForSelector("a strong:text-is('shop')");
  await Promise.all([refreshes(page, 2), refreshes(app, 2)]);
  await picture(app, "signed-in");
  seen.later = [await who(page), await who(app)];
  await app.close();

  await useConsole(page);
  const invitation = await manageMembers(page);

  await page.click("text=Switch to acme");
  await page.click("button:text('Continue')");
  seen.switched = await who(page);
  await page.click("text=Sign out");
  await page.waitForSelector("h1:text('Sign in')");
  seen.cookiesAfter = (await context.cookies(origin)).length;

  await page.goto(invitation);
  await picture(page, "invitation");
  await page.click("text=Sign in with this browser");
  await page.waitForURL(`${origin}/`);
  seen.bob = await who(page);
  return seen;
});
