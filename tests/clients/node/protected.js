// An app that says what it was asked, and that decides at /verify who may come in.
const http = require("http"), crypto = require("crypto");
const server = http.createServer(async (request, response) => {
  const { headers, url } = request, hash = crypto.createHash("sha256");
  try {
    for await (const part of request) hash.update(part);
  } catch {
    return;
  }
  if (url === "/verify") {
    if (headers.cookie === "s=crash") return request.socket.destroy();
    const asked = `${headers["x-forwarded-method"]} ${headers["x-forwarded-uri"]}`;
    const known = { "x-forwarded-user": "ann", "x-role": `staff ${asked}`, "x-other": "1", "set-cookie": "s=new" };
    return (headers.cookie === "s=good" ? response.writeHead(200, known) : response.writeHead(302, { location: "/login" })).end("decided");
  }
  response.writeHead(200, { "content-type": "text/plain", "cache-control": "public, s-maxage=600" });
  response.end(JSON.stringify({ url, body: hash.digest("hex"), ...headers }));
});
server.listen(process.env.PORT, "127.0.0.1");
