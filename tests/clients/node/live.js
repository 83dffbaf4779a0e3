// An app with live connections: `ws` at /ws, socket.io, and a page that tries both in a browser.
// It keeps what the page has reported: GET /result.
const http = require("http");
const { WebSocketServer } = require("ws");
const { Server } = require("socket.io");

let result = "";
const page = `<!doctype html><title>live</title><script src="/socket.io/socket.io.js"></script><script>
const within = (what, promise) => Promise.race([promise, new Promise((_, fail) => setTimeout(() => fail(what), 15000))]);
async function protocol() {
  // A browser changes to HTTP/3 after it has read Alt-Svc.
  for (let n = 0; n < 100; n++) {
    const url = "/number/" + n;
    await (await fetch(url)).text();
    const seen = performance.getEntriesByType("resource").findLast((entry) => entry.name.endsWith(url));
    if (seen.nextHopProtocol === "h3") return "h3";
    await new Promise((done) => setTimeout(done, 100));
  }
  return "not h3";
}
const echo = () => new Promise((done, fail) => {
  const socket = new WebSocket("wss://" + location.host + "/ws");
  socket.onopen = () => socket.send("hello");
  socket.onmessage = (event) => done(event.data);
  socket.onerror = () => fail("the WebSocket failed");
});
const transports = () => new Promise((done) => {
  const socket = io();
  const connected = new Promise((then) => socket.on("connect", then));
  // The upgrade may be over before the connection is confirmed.
  socket.io.on("open", () => {
    const first = socket.io.engine.transport.name;
    socket.io.engine.on("upgrade", (next) => connected.then(() => done(first + ", " + next.name)));
  });
});
(async () => {
  const report = {};
  for (const [name, step] of Object.entries({ echo, transports, protocol })) {
    report[name] = await within(name + " took too long", step()).catch(String);
  }
  await fetch("/result", { method: "POST", body: JSON.stringify(report) });
})();
</script>`;

const server = http.createServer((request, response) => {
  if (request.url === "/result" && request.method === "POST") {
    let text = "";
    request.on("data", (part) => (text += part));
    return request.on("end", () => { result = text; response.end(); });
  }
  response.setHeader("content-type", request.url === "/" ? "text/html" : "application/json");
  response.end(request.url === "/" ? page : result);
});
const sockets = new WebSocketServer({ noServer: true });
server.on("upgrade", (request, socket, head) => {
  if (request.url !== "/ws") return;
  sockets.handleUpgrade(request, socket, head, (client) => client.on("message", (data) => client.send(String(data))));
});
new Server(server, { destroyUpgrade: false }).on("connection", (socket) => socket.on("echo", (data, reply) => reply(data)));
server.listen(Number(process.env.PORT), "127.0.0.1");
