import { mount } from "svelte";
import { isDirect } from "./api/session";
import PublicRoot from "./shell/PublicRoot.svelte";
import Root from "./shell/Root.svelte";
import "./style.css";

mount(isDirect ? PublicRoot : Root, { target: document.body });
