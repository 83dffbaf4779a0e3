<script lang="ts">
  import { remove } from "../api/client";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";

  const EFFECT =
    "Its instances stop, and its domains are no longer served. Volumes and backups stay, unless it is a preview. If none stay, its secrets are deleted too.";

  let { app, collection = "apps" }: { app: string; collection?: "apps" | "undeployed-apps" } = $props();

  async function change(key: string) {
    await remove(`/v1/${collection}/${app}`, key);
    // The list shows it as `deleting` until it is gone.
    location.hash = "#/apps";
  }
</script>

<Card title="Delete {app}">
  <p class="muted">{EFFECT}</p>
  <div><Confirm danger label="Delete app" question="Delete {app}?" effect={EFFECT} phrase={app} {change} /></div>
</Card>
