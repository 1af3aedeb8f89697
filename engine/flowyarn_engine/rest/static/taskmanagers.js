// The TaskManager list (hosts, slots, memory) and detail view (jobs, logs, threads).

import { get } from "./api.js";
import { h } from "./dom.js";
import { bytes, jobName, truncate } from "./format.js";
import { facts, meter, timestamp, table } from "./parts.js";

const usedMemory = (manager) => manager.hardware.physicalMemory - manager.hardware.freeMemory;

function memory(manager) {
  const total = manager.hardware.physicalMemory;
  return total ? [meter(usedMemory(manager) / total, "Memory",
    usedMemory(manager) / total > 0.9 ? "pressed" : ""),
    h("span", { class: "quiet" }, ` ${bytes(usedMemory(manager))} of ${bytes(total)}`)]
    : bytes(usedMemory(manager));
}

const slots = (manager) => h("span", { class: "slots", role: "img",
  "aria-label": `${manager.slotsNumber - manager.freeSlots} of ${manager.slotsNumber} slots in use`,
  title: `${manager.slotsNumber - manager.freeSlots} of ${manager.slotsNumber} slots in use` },
Array.from({ length: Math.min(manager.slotsNumber, 32) }, (_, n) => h("span", { class: n < manager.slotsNumber - manager.freeSlots ? "taken" : "" })));

export const host = (manager) => manager.path.replace(/^grpc:\/\//, "").split("/")[0];

export const taskManagers = {
  title: () => "TaskManagers",
  load: async (_, signal) => (await get("taskmanagers", signal)).taskmanagers,
  render: (managers) => [
    h("h1", null, "TaskManagers"),
    h("section", { class: "card" }, managers.length
      ? table("TaskManagers", [["Host"], ["Slots"], ["Memory"], ["Cores", "num wide"], ["Last heartbeat", "wide"], ["Logs"]], managers.map((manager) =>
        h("tr", { key: manager.id },
          h("td", { class: "name" }, h("a", { href: `#/taskmanager/${encodeURIComponent(manager.id)}` }, host(manager)),
            h("span", { class: "mono quiet sub" }, manager.id)),
          h("td", null, slots(manager),
            h("span", { class: "quiet" }, ` ${manager.freeSlots} free`)),
          h("td", null, memory(manager)),
          h("td", { class: "num wide" }, manager.hardware.cpuCores),
          h("td", { class: "wide" }, timestamp(manager.timeSinceLastHeartbeat)),
          h("td", null, h("a", { href: `#/logs/${encodeURIComponent(manager.id)}` }, "logs")))))
      : h("p", { class: "empty" }, "No TaskManager has registered yet.")),
  ],
};

export const taskManager = {
  title: ({ manager }) => `TaskManager ${host(manager)}`,
  load: async ([id, page], signal) => {
    const path = `taskmanagers/${encodeURIComponent(id)}`;
    const manager = await get(path, signal);
    const names = new Map();
    if (manager.allocatedSlots.length) for (const job of (await get("jobs/overview", signal)).jobs) names.set(job.jid, truncate(jobName(job)));
    const threads = page === "threads" ? (await get(`${path}/thread-dump`, signal)).threadInfos : null;
    return { manager, names, threads };
  },
  render: ({ manager, names, threads }, { args: [id, page] }) => {
    const base = `#/taskmanager/${encodeURIComponent(id)}`;
    return [
      h("section", { class: "card head" },
        h("p", { class: "crumb" }, h("a", { href: "#/taskmanagers" }, "TaskManagers"), " / TaskManager"),
        h("h1", null, host(manager)),
        facts([["ID", h("span", { class: "mono" }, manager.id)], ["Slots", slots(manager)], ["Memory", memory(manager)],
          ["Cores", manager.hardware.cpuCores], ["Data port", manager.dataPort || "–"],
          ["Last heartbeat", timestamp(manager.timeSinceLastHeartbeat)]]),
        h("p", { class: "row" }, h("a", { href: `#/logs/${encodeURIComponent(id)}` }, "Logs"),
          page === "threads" ? h("a", { href: base }, "Hide threads") : h("a", { href: `${base}/threads` }, "Threads"))),
      h("section", { class: "card" }, h("h2", null, "Slots in use"), manager.allocatedSlots.length
        ? table("Slots in use", [["Job"], ["Process", "num"]], manager.allocatedSlots.map((slot) =>
          h("tr", { key: `${slot.jobId}-${slot.pid}` },
            h("td", null, h("a", { href: `#/jobs/${slot.jobId}` }, names.get(slot.jobId) ?? slot.jobId)),
            h("td", { class: "num mono" }, slot.pid || "starting"))))
        : h("p", { class: "empty" }, "All slots are free.")),
      threads ? h("section", { class: "card" }, h("h2", null, "Thread dump"), threads.map((thread) =>
        h("details", { key: thread.threadName }, h("summary", null, thread.threadName),
          h("pre", { class: "trace" }, thread.stringifiedThreadInfo)))) : null,
    ];
  },
};

