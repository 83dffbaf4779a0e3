// An app with traffic on a running `atoll dev`, and browsers to look at it. Scripts that use it take:
//   ATOLL-PROGRAM DATA-FOLDER SCRATCH-FOLDER
const { execFile, execSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const https = require("node:https");
const readline = require("node:readline");
const { text } = require("node:stream/consumers");
const { setTimeout: pause } = require("node:timers/promises");
const { promisify } = require("node:util");
const { chromium } = require("playwright-core");

const [program, data, scratch] = process.argv.slice(2);
const platform = () => JSON.parse(fs.readFileSync(`${data}/dev.json`));
const { api, token, edges, public_ca } = platform();
const agent = new https.Agent({ keepAlive: true, ca: fs.readFileSync(public_ca) });
const asUser = (ATOLL_TOKEN = token) => ({
  cwd: scratch,
  env: { HOME: scratch, PATH: process.env.PATH, ATOLL_API: api, ATOLL_TOKEN },
});

async function atoll(...words) {
  return (await promisify(execFile)(program, words, asUser())).stdout.trim();
}

/** Commits the files to a repository of the app's own, and deploys that. */
async function deployCommit(app, message, files) {
  const cwd = `${scratch}/${app}`;
  const run = (file, ...words) => promisify(execFile)(file, words, { ...asUser(), cwd });
  fs.mkdirSync(cwd, { recursive: true });
  for (const [name, content] of Object.entries(files)) fs.writeFileSync(`${cwd}/${name}`, content);
  await run("git", "init");
  await run("git", "add", ".");
  await run("git", "-c", "user.name=Ann", "-c", "user.email=ann@example.test", "commit", "-m", message);
  await run(program, "deploy");
}

/** `calls` has the services, each with those that it calls. A new version of `web` waits as a canary. */
function deploy(version, regions, calls) {
  const services = Object.entries(calls).map(
    ([name, called]) => `
[service.${name}]
run = ${JSON.stringify([process.execPath, `${__dirname}/service.js`])}
public = ${name === "web"}
calls = ${JSON.stringify(called)}
drain = "1s"
min_healthy_time = "1s"
env = { VERSION = "${name === "web" ? version : 1}" }`,
  );
  const manifest = `manifest = 1
app = "store"
[regions]
${regions.map((region) => `${region} = { min = 1 }`).join("\n")}
${services.join("\n")}
[service.web.release]
strategy = "canary"
steps = ["25% 10m"]
promote = "manual"
`;
  fs.writeFileSync(`${scratch}/atoll.toml`, manifest);
  return atoll("deploy");
}

async function request(path, { edge = edges[0], method, name = "store.localhost" } = {}) {
  const [host, port] = edge.https.split(":");
  const sent = https.request({ host, port, path, method, agent, headers: { host: name } }).end();
  const [response] = await once(sent, "response");
  return { headers: response.headers, body: await text(response) };
}

/** Goes on, at every edge, until the script ends. */
function startTraffic(pauseMs) {
  edges.forEach(async (edge) => {
    // Some checkouts fail. They come from one site, so that the map shows a difference.
    const last = edge === edges[0] ? "/checkout" : "/cart";
    for (let turn = 0; ; turn++) {
      const path = ["/", `/products/${turn}`, "/assets/app.js", `/products/${turn}/reviews`, last][turn % 5];
      await request(path, { edge, method: path === "/checkout" ? "POST" : "GET" }).catch(() => {});
      await pause(pauseMs);
    }
  });
}

/** Starts `atoll dashboard`. */
async function dashboard(words = [], token) {
  const child = spawn(program, ["dashboard", "--no-open", "-o", "json", ...words], asUser(token));
  process.on("exit", () => child.kill());
  const complaint = text(child.stderr);
  const lines = readline.createInterface(child.stdout)[Symbol.asyncIterator]();
  const nextLink = async () => {
    const { value, done } = await lines.next();
    if (done) throw new Error(await complaint);
    return JSON.parse(value).url;
  };
  const url = await nextLink();
  return { child, url, origin: new URL(url).origin, nextLink };
}

/** Runs a script with a browser, and ends the process. */
async function withBrowser(script) {
  const executablePath = execSync("command -v chromium").toString().trim();
  const args = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  const browser = await chromium.launch({ executablePath, args });
  await script(browser).catch((error) => {
    console.error(error);
    process.exitCode = 1;
  });
  await browser.close();
  process.exit();
}

const go = (page, place) => page.goto(`${new URL(page.url()).origin}/#${place}`);

module.exports = {
  atoll,
  dashboard,
  deploy,
  deployCommit,
  go,
  pause,
  platform,
  request,
  scratch,
  startTraffic,
  withBrowser,
};
