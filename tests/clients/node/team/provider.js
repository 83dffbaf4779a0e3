// A team's OpenID provider over HTTPS, with the device flow and refresh tokens that work once. It prints its URL, and
// ends with its standard input.
//   node provider.js CHAIN KEY STATE [CALLBACK]
// The file STATE is read for each request: { "groups": { NAME: [GROUP, ...] }, "down": true }.
const fs = require("fs");
const https = require("https");

const [chain, key, file, ...callbacks] = process.argv.slice(2);
const print = console.log;
console.info = console.log = console.error;
process.stdin.on("end", () => process.exit()).resume();
const state = () => JSON.parse(fs.readFileSync(file));

function findAccount(_, id) {
  const groups = state().groups[id];
  return groups && { accountId: id, claims: () => ({ sub: id, email: id, email_verified: true, groups }) };
}

(async () => {
  const { Provider } = await import(require.resolve("oidc-provider"));
  const server = https.createServer({ cert: fs.readFileSync(chain), key: fs.readFileSync(key) });
  await new Promise((done) => server.listen(0, "127.0.0.1", done));
  const issuer = `https://localhost:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: "atoll",
        client_secret: "a secret+/:%",
        application_type: "native",
        redirect_uris: ["http://127.0.0.1/callback", ...callbacks],
        grant_types: ["authorization_code", "refresh_token"],
      },
      {
        client_id: "atoll-device",
        token_endpoint_auth_method: "none",
        response_types: [],
        grant_types: ["refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
      },
    ],
    features: { deviceFlow: { enabled: true } },
    pkce: { required: () => true },
    rotateRefreshToken: true,
    claims: { email: ["email", "email_verified"], groups: ["groups"] },
    findAccount,
  }).callback();
  server.on("request", (request, response) =>
    state().down ? response.writeHead(503).end() : provider(request, response),
  );
  print(issuer);
})();
