const { open, using } = require("../page");
const { atoll, dashboard } = require("../scene");

/** A person with this role and screen, at the list of apps. */
async function signIn(width, role) {
  const token = await atoll("tokens", "api", "create", `${role}-${width}`, "--role", role);
  const page = await open((await dashboard([], token)).url);
  const user = { page, ...using(() => page) };
  await user.resize(width);
  await user.link("Apps").click();
  return { ...user, inspect: (name) => user.inspect(name, [width]) };
}

module.exports = { signIn };
