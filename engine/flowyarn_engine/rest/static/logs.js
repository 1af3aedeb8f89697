// The log view: lists the log files of the JobManager or a TaskManager, and tails the open file.

import { get, readLog, RequestError } from "./api.js";
import { draw, h } from "./dom.js";
import { bytes } from "./format.js";
import { timestamp } from "./parts.js";
import { host } from "./taskmanagers.js";

const TAIL_BYTES = 256 * 1024; // read from the end of a file when it is opened
const LINES_MAX = 20_000; // retained in the DOM
const FOLLOW_MS = 1000;
const DOWNLOAD_BYTES_MAX = 256 * 1024 * 1024;
const LEVEL = /\b(ERROR|CRITICAL|FATAL|WARN|WARNING)\b/;

let viewer; // the Viewer of the open file

const filesOf = (source) => (source === "jobmanager" ? "jobmanager/logs" : `taskmanagers/${encodeURIComponent(source)}/logs`);
const pathOf = (source, name) => `${filesOf(source)}/${encodeURIComponent(name)}`;

/** Tails a file in an element that it manages itself and that `draw` does not update. */
class Viewer {
  constructor(path, name) {
    this.path = path;
    this.name = name;
    this.following = true;
    this.query = "";
    this.onlyMatches = false;
    this.abort = new AbortController();
    this.reset(-TAIL_BYTES);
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
    let hasMore = false;
    try {
      const chunk = await readLog(this.path, this.next, this.abort.signal);
      this.showError("");
      if (this.next >= 0 && chunk.start < this.next) this.reset(chunk.start); // file truncated
      const isFirstRead = this.next < 0;
      this.next = chunk.start + chunk.data.length;
      hasMore = chunk.data.length > 0 && this.next < chunk.size;
      this.add(this.decoder.decode(chunk.data, { stream: true }), isFirstRead && chunk.start > 0);
    } catch (error) {
      if (this.abort.signal.aborted) return;
      if (!(error instanceof RequestError)) throw error;
      this.showError(error.message);
    }
    if (this.following || hasMore)
      this.timer = setTimeout(() => this.poll(), hasMore ? 0 : FOLLOW_MS);
  }

  add(text, startsMidLine) {
    if (!text) return;
    const atEnd = this.box.scrollHeight - this.box.scrollTop - this.box.clientHeight < 40;
    const parts = (this.partial + text).split("\n");
    if (startsMidLine) parts.shift(); // skip the incomplete first line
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
    this.highlight(entry);
    return node;
  }

  /** Render a line with the search matches highlighted. */
  highlight({ line, node }) {
    node.replaceChildren();
    const text = line.toLowerCase();
    let position = 0;
    let matchIndex = this.query ? text.indexOf(this.query) : -1;
    node.hidden = this.onlyMatches && this.query !== "" && matchIndex < 0;
    while (matchIndex >= 0) {
      const hit = document.createElement("mark");
      hit.textContent = line.slice(matchIndex, matchIndex + this.query.length);
      node.append(line.slice(position, matchIndex), hit);
      position = matchIndex + this.query.length;
      matchIndex = text.indexOf(this.query, position);
    }
    node.append(line.slice(position) || (position ? "" : "\u00a0"));
  }

  search(query, onlyMatches) {
    this.query = query.toLowerCase();
    this.onlyMatches = onlyMatches;
    this.lines.forEach((entry) => this.highlight(entry));
    this.count();
    const hits = this.list.querySelectorAll("mark");
    (hits[hits.length - 1])?.scrollIntoView({ block: "center" });
  }

  count() {
    if (!this.status) return;
    const matchCount = this.query ? this.lines.filter(({ line }) => line.toLowerCase().includes(this.query)).length : null;
    this.status.textContent = matchCount === null ? `${this.lines.length} lines` : `${matchCount} of ${this.lines.length} lines`;
  }

  showError(message) {
    this.errorNotice.textContent = message;
    this.errorNotice.hidden = !message;
  }

  follow(on) {
    this.following = on;
    if (on) {
      this.box.scrollTop = this.box.scrollHeight;
      this.poll();
    } else clearTimeout(this.timer);
  }

  async download() {
    const chunks = [];
    let [start, size] = [0, 0];
    do {
      const chunk = await readLog(this.path, start);
      if (!chunk.data.length) break;
      chunks.push(chunk.data);
      start = chunk.start + chunk.data.length;
      size = chunk.size;
    } while (start < size && start < DOWNLOAD_BYTES_MAX);
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob(chunks, { type: "text/plain" }));
    link.download = this.name;
    link.click();
    URL.revokeObjectURL(link.href);
  }

  close() {
    this.abort.abort();
    clearTimeout(this.timer);
  }
}

/** Return the name of the process's current log, its most recently modified .log file. */
function currentLog(source, files) {
  const kind = source === "jobmanager" ? "jobmanager" : "taskmanager";
  const candidates = files.filter((file) => file.name.includes(kind) && file.name.endsWith(".log"));
  return candidates.sort((a, b) => b.mtime - a.mtime)[0]?.name;
}

function open(source, name) {
  const path = pathOf(source, name);
  if (viewer?.path !== path) {
    viewer?.close();
    viewer = new Viewer(path, name);
  }
  return viewer;
}

function viewerMount(logViewer) {
  let [text, onlyMatches] = ["", false];
  const search = () => logViewer.search(text, onlyMatches);
  return (element) => {
    const errorNotice = document.createElement("p");
    errorNotice.className = "notice bad";
    errorNotice.hidden = true;
    const status = document.createElement("span");
    status.className = "quiet";
    status.setAttribute("role", "status");
    logViewer.errorNotice = errorNotice;
    logViewer.status = status;
    const bar = document.createElement("div");
    bar.className = "row tools";
    draw(bar,
      h("input", { type: "search", placeholder: "Search this file", "aria-label": "Search this file", id: "log-search",
        oninput: (event) => { text = event.target.value; search(); } }),
      h("label", null, h("input", { type: "checkbox", onchange: (event) => { onlyMatches = event.target.checked; search(); } }), " only matching lines"),
      h("label", null, h("input", { type: "checkbox", checked: true, id: "follow", onchange: (event) => logViewer.follow(event.target.checked) }), " follow"),
      h("button", { onclick: () => logViewer.download().catch((error) => logViewer.showError(error.message)) }, "Download"));
    bar.append(status);
    const box = document.createElement("div");
    box.className = "log";
    box.tabIndex = 0;
    box.setAttribute("role", "log");
    box.setAttribute("aria-label", logViewer.name);
    box.setAttribute("aria-live", "off");
    element.append(bar, errorNotice, box);
    logViewer.mount(box);
  };
}

export const logs = {
  title: ({ name }) => name ?? "Logs",
  load: async ([source = "jobmanager", name], signal) => {
    const [managers, files] = await Promise.all([get("taskmanagers", signal), get(filesOf(source), signal)]);
    return { managers: managers.taskmanagers, files: files.logs, name: name ?? currentLog(source, files.logs) };
  },
  render: ({ managers, files, name }, { args: [source = "jobmanager"] }) => {
    const logUrl = (id, file) => `#/logs/${encodeURIComponent(id)}${file ? `/${encodeURIComponent(file)}` : ""}`;
    const sources = [["jobmanager", "JobManager"], ...managers.map((manager) => [manager.id, `TaskManager ${host(manager)} · ${manager.id}`])];
    const selectSource = (event) => { location.hash = logUrl(event.target.value); };
    const logViewer = name ? open(source, name) : null;
    return [
      h("h1", null, "Logs"),
      h("section", { class: "card" },
        h("div", { class: "row" }, h("label", { for: "source" }, "Process "),
          h("select", { id: "source", onchange: selectSource }, sources.map(([id, text]) =>
            h("option", { key: id, value: id, selected: id === source }, text)))),
        files.length ? h("ul", { class: "files", "aria-label": "Files" }, files.map((file) => h("li", { key: file.name },
          h("a", { href: logUrl(source, file.name), "aria-current": file.name === name ? "true" : null }, file.name),
          h("span", { class: "quiet" }, ` ${bytes(file.size)}, `, timestamp(file.mtime)))))
          : h("p", { class: "empty" }, "This process has no log files. The option env.log.dir sets the log directory.")),
      logViewer ? h("section", { class: "card viewer", key: logViewer.path, mount: viewerMount(logViewer), "aria-label": name }) : null,
    ];
  },
  leave: () => {
    viewer?.close();
    viewer = undefined;
  },
};
