// An operator manages people and nodes, while `lesser` may only deploy.
const assert = require("node:assert/strict");
const { atoll, go } = require("../scene");

module.exports = ({ app, region, page, lesser, card, confirm, dialog, inspect, row, see, submit, visit }) => {
  const host = `${region}1-host`;
  const node = async () => JSON.parse(await atoll("nodes", "-o", "json")).find(({ name }) => name === host);

  return {
    async "a developer has no pages for members and nodes"() {
      for (const place of ["/members", "/nodes"]) {
        await lesser.visit("/usage");
        await go(lesser.page, place);
        await lesser.see("your token may not see it");
      }
    },

    async "a person is invited and removed"() {
      const name = `${region}@example.test`;
      await visit("/members");
      await confirm("Invite", page, { Name: "<b>", Role: "deploy" });
      await dialog().getByRole("alert").waitFor();
      await submit({ Name: name });
      await row("Members", name, "deploy", "invited").waitFor();
      await inspect("members");
      await confirm("Remove", row("Members", name));
      await see(`${name} is removed`);
      assert(!(await atoll("members")).includes(name));
    },

    async "a region and a node are drained, and the node removed"() {
      await visit("/nodes");
      await see(/on (\d+) of \1 nodes/, card("Upgrades"));
      await confirm("Drain region", page, { Region: region });
      await row("Nodes", host, "drained").waitFor();
      await confirm("End drain", card(`Drain of region ${region}`));
      await confirm("Drain", row("Nodes", host));
      await row(`Drain of ${host}`, /Safe to stop/).waitFor();
      assert.equal((await node()).drained.with_region, false);
      await inspect("nodes");
      await confirm("Remove", row("Nodes", host), { Type: host });
      await row("Nodes", host).waitFor({ state: "detached" });
      assert((await node())?.removed ?? true);
    },

    async "usage outlives its app"() {
      await visit("/usage");
      await row("Usage", app).waitFor();
      await row("Quotas", "Apps").waitFor();
      await inspect("usage");
    },
  };
};
