// Every service of the app that the dashboard shows. It passes requests on to the services that it calls.
const { createServer } = require("node:http");
const { env } = process;

const CALLS = { products: env.CATALOG_URL ?? env.STOCK_URL, checkout: env.PAYMENTS_URL ?? env.STOCK_URL };
let requests = 0;

async function statusOf(method, url) {
  const section = url.pathname.split("/")[1];
  if (section === "say") console.log(url.searchParams.get("text"));
  if (section === "fail" || (env.ATOLL_SERVICE === "payments" && ++requests % 4 === 0)) return 500;
  if (!CALLS[section]) return 200;
  const response = await fetch(new URL(url.pathname, CALLS[section]), { method });
  await response.text();
  return response.status;
}

if (env.VERSION === "broken") {
  console.log("<b>no database</b>");
  process.exit(3);
}

const server = createServer(async ({ method, url }, response) => {
  const status = await statusOf(method, new URL(url, "http://localhost")).catch(() => 502);
  console.log(method, url, status);
  response.writeHead(status, { "cache-control": url.startsWith("/assets/") ? "max-age=3600" : "no-store" });
  response.end(env.VERSION);
});
if (env.VERSION === "stuck") setInterval(() => {}, 1000);
else server.listen(env.PORT, "127.0.0.1");
