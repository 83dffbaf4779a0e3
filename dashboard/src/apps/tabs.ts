import type { Component } from "svelte";
import Cache from "../cache/Cache.svelte";
import Console from "../console/Console.svelte";
import Deploys from "../deploys/Deploys.svelte";
import Diagnosis from "../diagnosis/Diagnosis.svelte";
import Domains from "../domains/Domains.svelte";
import Endpoints from "../endpoints/Endpoints.svelte";
import Environment from "../environment/Environment.svelte";
import Explain from "../explain/Explain.svelte";
import Graph from "../graph/Graph.svelte";
import History from "../history/History.svelte";
import Jobs from "../jobs/Jobs.svelte";
import Logs from "../logs/Logs.svelte";
import type { Rights } from "../shell/rights";
import { appLink } from "../shell/route.svelte";
import SourceCard from "../sources/SourceCard.svelte";
import Storage from "../volumes/Storage.svelte";
import Delete from "./Delete.svelte";
import Overview from "./Overview.svelte";
import Scaling from "./Scaling.svelte";
import type { TabProps } from "./status";

interface Tab {
  label: string;
  path: string;
  View: Component<TabProps>;
  /** Tabs of a section share one place in the first row. */
  section?: string;
  needs?: "change" | "allApps";
}

const TABS: Tab[] = [
  { label: "Overview", path: "", View: Overview },
  { label: "History", path: "history", View: History },
  { label: "Logs", path: "logs", View: Logs },
  { label: "Deploys", path: "deploys", View: Deploys },
  { label: "Jobs", path: "jobs", View: Jobs },
  { label: "Console", path: "console", View: Console, needs: "change" },
  { section: "Traffic", label: "Graph", path: "graph", View: Graph },
  { section: "Traffic", label: "Endpoints", path: "endpoints", View: Endpoints },
  { section: "Traffic", label: "Failures", path: "diagnosis", View: Diagnosis },
  { section: "Traffic", label: "Cache", path: "cache", View: Cache },
  // /v1/explain takes the URL of any app, so it refuses tokens that are limited to some.
  { section: "Traffic", label: "Route tester", path: "explain", View: Explain, needs: "allApps" },
  { section: "Settings", label: "Environment", path: "environment", View: Environment },
  { section: "Settings", label: "Source", path: "source", View: SourceCard },
  { section: "Settings", label: "Scaling", path: "scaling", View: Scaling },
  { section: "Settings", label: "Domains", path: "domains", View: Domains },
  { section: "Settings", label: "Volumes", path: "volumes", View: Storage },
  { section: "Settings", label: "Delete", path: "delete", View: Delete, needs: "change" },
];

export function tabsOf(app: string, rights: Rights) {
  const offered = TABS.filter(({ needs }) => !needs || rights[needs]);
  return offered.map((tab) => ({ ...tab, section: tab.section ?? tab.label, href: appLink(app, tab.path) }));
}
