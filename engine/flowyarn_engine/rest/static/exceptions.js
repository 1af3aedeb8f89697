// The exception history of a job. An exception that recurs after restarts is listed only once.

import { h } from "./dom.js";
import { timestamp } from "./parts.js";

const CALLED_WITH = "called with";

/** Group entries by exception name and traceback frames. Each group is ordered newest first. */
export function groupByTraceback(entries) {
  const groups = new Map();
  for (const entry of entries) {
    const lines = entry.stacktrace.split("\n").filter((line) => line.startsWith('  File "'));
    const key = [entry.exceptionName, ...(lines.length ? lines : [entry.stacktrace])].join("\n");
    groups.set(key, [...(groups.get(key) ?? []), entry]);
  }
  return [...groups.values()];
}

function repeatCount(group) {
  if (group.length === 1) return null;
  const isIdentical = new Set(group.map((entry) => entry.stacktrace)).size === 1;
  const record = group[0].stacktrace.includes(CALLED_WITH) ? `, ${isIdentical ? "with the same record" : "with different records"}` : "";
  return h("span", { class: "pill" }, `${group.length} times${record}`);
}

/** Name the latest task of a group and the hosts of all its entries. */
function place(group) {
  const [latest] = group;
  if (!latest.location) return latest.taskName ? h("p", null, latest.taskName) : null;
  const others = new Set(group.map((entry) => entry.location).filter((host) => host && host !== latest.location));
  const host = latest.taskManagerId ? h("a", { href: `#/taskmanager/${encodeURIComponent(latest.taskManagerId)}` }, latest.location) : latest.location;
  return h("p", null, latest.taskName ? `${latest.taskName} on ` : "On ", host, others.size ? `, earlier on ${[...others].join(", ")}` : null);
}

export function exceptions({ exceptions: response }) {
  const groups = groupByTraceback(response.exceptionHistory.entries);
  if (!groups.length) return h("section", { class: "card" }, h("p", { class: "empty" }, "No exceptions."));
  return groups.map((group, index) => {
    const [latest, first] = [group[0], group.at(-1)];
    return h("section", { class: "card", key: `exception-${index}` },
      h("div", { class: "row between" }, h("h2", null, latest.exceptionName || "Failure", repeatCount(group)),
        h("span", { class: "quiet" }, group.length > 1 ? [timestamp(first.timestamp), " to "] : null, timestamp(latest.timestamp))),
      place(group),
      h("pre", { class: "trace", tabindex: "0" }, latest.stacktrace));
  });
}
