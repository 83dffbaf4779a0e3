import { mount } from "svelte";
import Root from "./shell/Root.svelte";
import "./style.css";

mount(Root, { target: document.body });
