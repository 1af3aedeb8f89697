// Entry point of the web UI: routes the URL fragment to a view, polls its data and renders it.

import { get, hasToken, RequestError, setToken, takeToken } from "./api.js";
import { configuration } from "./configuration.js";
import { draw, h } from "./dom.js";
import { job } from "./job.js";
import { logs } from "./logs.js";
import { overview } from "./overview.js";
import { withCode } from "./parts.js";
import { taskManager, taskManagers } from "./taskmanagers.js";

// A view has load(args, signal) to fetch its data, render(data, context) to describe its content,
// and title(data) to name the browser tab.
const VIEWS = { "": overview, jobs: job, taskmanagers: taskManagers, taskmanager: taskManager, logs, configuration };
const TABS = [["", "Overview"], ["taskmanagers", "TaskManagers"], ["logs", "Logs"], ["configuration", "Configuration"]];
const ACTIVE = { jobs: "", taskmanager: "taskmanagers" };
const RETRY_MS = 3000;

let refreshMs = RETRY_MS;
let webCancel = true;
let isHistory = false; // history server: only archived jobs, no cluster
let hasReadAccess = false; // the current credentials, if any, allow reading
let timer;
let activeRequest;
let activePage; // { view, args, data }

const element = (id) => document.getElementById(id);

function route() {
  const [name, ...args] = location.hash.replace(/^#\/?/, "").split("/").map(decodeSegment);
  const lacksId = Object.hasOwn(ACTIVE, name) && !args[0];
  if (lacksId) return { name: ACTIVE[name], args: [] };
  return { name: Object.hasOwn(VIEWS, name) ? name : "", args };
}

function decodeSegment(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part; // truncated or malformed URL
  }
}

function drawFrame() {
  const { name } = route();
  const active = ACTIVE[name] ?? name;
  draw(element("nav"), TABS.slice(0, isHistory ? 1 : undefined).map(([target, text]) =>
    h("a", { href: `#/${target}`, "aria-current": target === active ? "page" : null }, text)));
  const application = /\/proxy\/(application_\d+_\d+)/.exec(location.pathname);
  draw(element("where"), application ? h("span", { class: "mono", title: "Accessed through the YARN proxy" }, application[1]) : null);
}

function redraw() {
  if (!activePage?.data) return;
  const { view, data, args } = activePage;
  document.title = `${view.title(data, args)} · flowyarn`;
  draw(element("main"), view.render(data, { args, redraw, refresh, webCancel, isHistory }));
}

function notice(kind, ...content) {
  draw(element("banner"), content.length ? h("p", { class: `notice ${kind}` }, content) : null);
}

async function refresh() {
  clearTimeout(timer);
  activeRequest?.abort();
  const controller = new AbortController();
  activeRequest = controller;
  const page = activePage;
  let delayMs = refreshMs;
  try {
    page.data = await page.view.load(page.args, controller.signal);
    if (controller.signal.aborted || page !== activePage) return;
    notice("");
    redraw();
  } catch (error) {
    if (controller.signal.aborted || page !== activePage) return;
    delayMs = RETRY_MS;
    if (!(error instanceof RequestError)) throw error;
    notice("");
    if (error.status === 401) return askForToken();
    if ([400, 404].includes(error.status) && page.args.length) return draw(element("main"), notFound(error.message));
    notice("bad", withCode(error.message), " Retrying …");
  }
  timer = setTimeout(refresh, document.hidden ? delayMs * 10 : delayMs);
}

function notFound(message) {
  return h("section", { class: "card empty" }, h("h1", null, "Not found"), h("p", null, message),
    h("p", null, h("a", { href: "#/" }, "Back to the overview")));
}

/**
 * Prompt for the token, but only if nothing is readable without it. Otherwise, refer to `flow web`,
 * because a page at a plain local URL could be served by another user.
 */
function askForToken() {
  if (hasReadAccess) {
    return draw(element("main"), h("section", { class: "card narrow", key: "owner" },
      h("h1", null, "Restricted to the cluster owner"),
      h("p", null, "Open the URL that ", h("code", null, "flow web"), " prints. The current URL has limited, read-only access.")));
  }
  const input = h("input", { id: "token", type: "password", autocomplete: "off", spellcheck: "false", required: true });
  const submit = (event) => {
    event.preventDefault();
    setToken(element("token").value);
    start();
  };
  draw(element("main"), h("section", { class: "card narrow", key: "token" },
    h("h1", null, "This cluster requires a token"),
    h("p", null, "The token is in the URL that ", h("code", null, "flow web"), " prints, after #token=. It is stored only in this browser tab."),
    hasToken() ? h("p", { class: "notice bad" }, "The token is invalid.") : null,
    h("form", { onsubmit: submit }, h("label", { for: "token" }, "Token"), input, h("button", { class: "primary" }, "Open"))));
  element("token").value = "";
  element("token").focus();
}

function showRoute() {
  const { name, args } = route();
  const view = VIEWS[name];
  const isSamePage = activePage && activePage.view === view
    && activePage.args.join("/") === args.join("/");
  if (!isSamePage) {
    activePage?.view.leave?.();
    const data = activePage?.view === view && view.keepsData?.(activePage.args, args)
      ? activePage.data : undefined;
    activePage = { view, args, data };
    if (data) redraw();
  }
  drawFrame();
  refresh();
}

async function start() {
  drawFrame();
  try {
    const config = await get("config");
    refreshMs = Math.max(1000, config["refresh-interval"]);
    webCancel = config.features["web-cancel"];
    isHistory = config.features["web-history"];
    hasReadAccess = true;
  } catch (error) {
    if (error.status === 401) return askForToken();
  }
  showRoute();
}

addEventListener("hashchange", () => {
  if (location.hash === "#main") return;
  if (takeToken()) start(); // the permitted actions depend on the token
  else showRoute();
  scrollTo(0, 0);
});
document.addEventListener("visibilitychange", () => !document.hidden && activePage && refresh());
takeToken();
start();
