<script lang="ts">
  import { mutate, post, segment } from "../api/client";
  import type { SourceView } from "../api/types";
  import { appLink } from "../shell/route.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import SourceFields from "./SourceFields.svelte";
  import { specOf } from "./spec";

  // The app that an earlier try has created, before its variables were refused.
  let created = "";

  async function change(key: string, field: (name: string) => string) {
    const path = `/v1/apps/${segment(field("app"))}`;
    const conditions: Record<string, string> = created === path ? {} : { "if-none-match": "*" };
    const source = await mutate<SourceView>("PUT", `${path}/source`, specOf(field), key, conditions);
    created = path;
    const dotenv = field("dotenv");
    if (dotenv.trim()) await mutate("PATCH", `${path}/variables`, { dotenv, deploy: false }, `${key}-variables`);
    // A private repository must get the deploy key first.
    if (!source.deploy_key) await post(`${path}/source/syncs`, {}, `${key}-sync`);
    created = "";
    location.hash = appLink(source.app, "source");
  }
</script>

<Confirm
  primary
  label="New app"
  submit="Create"
  question="Create an app"
  effect="Without an `atoll.toml`, its language and its databases are detected. The app is public."
  {change}
>
  <label>Name<input name="app" required placeholder="shop" /></label>
  <SourceFields />
  <label>Variables, as in a .env file<textarea name="dotenv" rows="3"></textarea></label>
</Confirm>
