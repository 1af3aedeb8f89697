// Log files of the JobManager and of TaskManagers: which there are, and one of them, followed live.

import { get, part, RequestError } from "./api.js";
import { draw, h } from "./dom.js";
import { bytes } from "./format.js";
import { moment } from "./parts.js";
import { host } from "./taskmanagers.js";

const FIRST_BYTES = 256 * 1024; // of the end of a file, when it is opened
const LINES_MAX = 20_000; // kept in the page
const FOLLOW_MS = 1000;
const DOWNLOAD_BYTES_MAX = 256 * 1024 * 1024;
const LEVEL = /\b(ERROR|CRITICAL|FATAL|WARN|WARNING)\b/;

let viewer; // the open file's

const filesOf = (source) => (source === "jobmanager" ? "jobmanager/logs" : `taskmanagers/${encodeURIComponent(source)}/logs`);
const pathOf = (source, name) => `${filesOf(source)}/${encodeURIComponent(name)}`;

/** Follows one file in an element of its own, which the drawing of the page leaves alone. */
class Viewer {
  constructor(path, name) {
    this.path = path;
    this.name = name;
    this.following = true;
    this.wanted = "";
    this.onlyFitting = false;
    this.abort = new AbortController();
    this.reset(-FIRST_BYTES);
  }

  reset(start) {
    this.next = start;
    this.lines = [];
    this.partial = "";
    this.decoder = new TextDecoder();
    this.list?.replaceChildren();
  }

  mount(element) {
    this.list = document.createElement("ol");
    this.list.className = "lines";
    element.append(this.list);
    this.box = element;
    this.poll();
  }

  async poll() {
    clearTimeout(this.timer);
    let more = false;
    try {
      const got = await part(this.path, this.next, this.abort.signal);
      this.told("");
      if (this.next >= 0 && got.start < this.next) this.reset(got.start); // it was cut
      const fresh = this.next < 0;
      this.next = got.start + got.data.length;
      more = got.data.length > 0 && this.next < got.size;
      this.add(this.decoder.decode(got.data, { stream: true }), fresh && got.start > 0);
    } catch (error) {
      if (this.abort.signal.aborted) return;
      if (!(error instanceof RequestError)) throw error;
      this.told(error.message);
    }
    if (this.following || more) this.timer = setTimeout(() => this.poll(), more ? 0 : FOLLOW_MS);
  }

  add(text, cut) {
    if (!text) return;
    const atEnd = this.box.scrollHeight - this.box.scrollTop - this.box.clientHeight < 40;
    const parts = (this.partial + text).split("\n");
    if (cut) parts.shift(); // the end of a line that was cut
    if (this.partial) this.drop(this.lines.length - 1);
    this.partial = parts.at(-1);
    const added = this.partial ? parts : parts.slice(0, -1);
    const fragment = document.createDocumentFragment();
    for (const line of added) fragment.append(this.element(line));
    this.list.append(fragment);
    while (this.lines.length > LINES_MAX) this.drop(0);
    this.count();
    if (this.following && atEnd) this.box.scrollTop = this.box.scrollHeight;
  }

  drop(index) {
    this.lines.splice(index, 1)[0]?.node.remove();
  }

  element(line) {
    const node = document.createElement("li");
    const level = LEVEL.exec(line.slice(0, 60))?.[1] ?? "";
    if (level) node.className = level.startsWith("WARN") ? "warn" : "error";
    const entry = { line, node };
    this.lines.push(entry);
    this.mark(entry);
    return node;
  }

  /** Shows a line, with what is searched for marked in it. */
  mark({ line, node }) {
    node.replaceChildren();
    const text = line.toLowerCase();
    let place = 0;
    let found = this.wanted ? text.indexOf(this.wanted) : -1;
    node.hidden = this.onlyFitting && this.wanted !== "" && found < 0;
    while (found >= 0) {
      const hit = document.createElement("mark");
      hit.textContent = line.slice(found, found + this.wanted.length);
      node.append(line.slice(place, found), hit);
      place = found + this.wanted.length;
      found = text.indexOf(this.wanted, place);
    }
    node.append(line.slice(place) || (place ? "" : "\u00a0"));
  }

  search(wanted, onlyFitting) {
    this.wanted = wanted.toLowerCase();
    this.onlyFitting = onlyFitting;
    this.lines.forEach((entry) => this.mark(entry));
    this.count();
    const hits = this.list.querySelectorAll("mark");
    (hits[hits.length - 1])?.scrollIntoView({ block: "center" });
  }

  count() {
    if (!this.status) return;
    const fitting = this.wanted ? this.lines.filter(({ line }) => line.toLowerCase().includes(this.wanted)).length : null;
    this.status.textContent = fitting === null ? `${this.lines.length} lines` : `${fitting} of ${this.lines.length} lines`;
  }

  told(problem) {
    this.problem.textContent = problem;
    this.problem.hidden = !problem;
  }

  follow(on) {
    this.following = on;
    if (on) {
      this.box.scrollTop = this.box.scrollHeight;
      this.poll();
    } else clearTimeout(this.timer);
  }

  async download() {
    const pieces = [];
    let [start, size] = [0, 0];
    do {
      const got = await part(this.path, start);
      if (!got.data.length) break;
      pieces.push(got.data);
      start = got.start + got.data.length;
      size = got.size;
    } while (start < size && start < DOWNLOAD_BYTES_MAX);
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob(pieces, { type: "text/plain" }));
    link.download = this.name;
    link.click();
    URL.revokeObjectURL(link.href);
  }

  close() {
    this.abort.abort();
    clearTimeout(this.timer);
  }
}

/** The log that a process writes now, among those of its directory. */
function own(source, files) {
  const kind = source === "jobmanager" ? "jobmanager" : "taskmanager";
  const fitting = files.filter((file) => file.name.includes(kind) && file.name.endsWith(".log"));
  return fitting.sort((a, b) => b.mtime - a.mtime)[0]?.name;
}

function open(source, name) {
  const path = pathOf(source, name);
  if (viewer?.path !== path) {
    viewer?.close();
    viewer = new Viewer(path, name);
  }
  return viewer;
}

function tools(one) {
  let [text, only] = ["", false];
  const search = () => one.search(text, only);
  return (element) => {
    const problem = document.createElement("p");
    problem.className = "notice bad";
    problem.hidden = true;
    const status = document.createElement("span");
    status.className = "quiet";
    status.setAttribute("role", "status");
    one.problem = problem;
    one.status = status;
    const bar = document.createElement("div");
    bar.className = "row tools";
    draw(bar,
      h("input", { type: "search", placeholder: "Search this file", "aria-label": "Search this file", id: "log-search",
        oninput: (event) => { text = event.target.value; search(); } }),
      h("label", null, h("input", { type: "checkbox", onchange: (event) => { only = event.target.checked; search(); } }), " only these lines"),
      h("label", null, h("input", { type: "checkbox", checked: true, id: "follow", onchange: (event) => one.follow(event.target.checked) }), " follow"),
      h("button", { onclick: () => one.download().catch((error) => one.told(error.message)) }, "Download"));
    bar.append(status);
    const box = document.createElement("div");
    box.className = "log";
    box.tabIndex = 0;
    box.setAttribute("role", "log");
    box.setAttribute("aria-label", one.name);
    box.setAttribute("aria-live", "off");
    element.append(bar, problem, box);
    one.mount(box);
  };
}

export const logs = {
  title: ({ name }) => name ?? "Logs",
  load: async ([source = "jobmanager", name], signal) => {
    const [managers, files] = await Promise.all([get("taskmanagers", signal), get(filesOf(source), signal)]);
    return { managers: managers.taskmanagers, files: files.logs, name: name ?? own(source, files.logs) };
  },
  render: ({ managers, files, name }, { args: [source = "jobmanager"] }) => {
    const address = (id, file) => `#/logs/${encodeURIComponent(id)}${file ? `/${encodeURIComponent(file)}` : ""}`;
    const sources = [["jobmanager", "JobManager"], ...managers.map((one) => [one.id, `TaskManager ${host(one)} · ${one.id}`])];
    const choose = (event) => { location.hash = address(event.target.value); };
    const one = name ? open(source, name) : null;
    return [
      h("h1", null, "Logs"),
      h("section", { class: "card" },
        h("div", { class: "row" }, h("label", { for: "source" }, "Of "),
          h("select", { id: "source", onchange: choose }, sources.map(([id, text]) =>
            h("option", { key: id, value: id, selected: id === source }, text)))),
        files.length ? h("ul", { class: "files", "aria-label": "Files" }, files.map((file) => h("li", { key: file.name },
          h("a", { href: address(source, file.name), "aria-current": file.name === name ? "true" : null }, file.name),
          h("span", { class: "quiet" }, ` ${bytes(file.size)}, `, moment(file.mtime)))))
          : h("p", { class: "empty" }, "This process logs to no file (env.log.dir says where it would).")),
      one ? h("section", { class: "card viewer", key: one.path, mount: tools(one), "aria-label": name }) : null,
    ];
  },
  leave: () => {
    viewer?.close();
    viewer = undefined;
  },
};
