// The overview: cluster statistics and job lists.

import { get } from "./api.js";
import { h } from "./dom.js";
import { count, duration, jobName, truncate } from "./format.js";
import { badge, meter, timestamp, stateClass, table, withCode } from "./parts.js";

const tile = (name, value, detail, href) =>
  h(href ? "a" : "div", { class: "tile", href }, h("span", { class: "label" }, name), h("strong", null, value), detail);

function tiles(cluster) {
  const total = cluster["slots-total"];
  const used = total - cluster["slots-available"];
  const ended = ["finished", "cancelled", "failed"]
    .map((state) => [state, cluster[`jobs-${state}`]]);
  return h("section", { class: "tiles", "aria-label": "Cluster summary" },
    tile("TaskManagers", count(cluster.taskmanagers), h("span", { class: "quiet" }, "registered"), "#/taskmanagers"),
    tile("Slots in use", [count(used), h("small", null, ` / ${count(total)}`)], meter(total ? used / total : 0, "Slots in use")),
    tile("Jobs running", count(cluster["jobs-running"]), h("span", { class: "quiet" }, "now")),
    tile("Jobs ended", count(ended.reduce((sum, [, n]) => sum + n, 0)),
      h("span", { class: "quiet" }, ended.filter(([, n]) => n).map(([state, n]) => `${n} ${state}`).join(", ") || "none yet")));
}

function progress(tasks) {
  const order = ["running", "finished", "failed", "canceled"];
  const total = Math.max(1, tasks.total);
  const rest = tasks.total - order.reduce((sum, state) => sum + tasks[state], 0);
  const text = [...order.map((state) => [state, tasks[state]]), ["starting", rest]].filter(([, n]) => n > 0);
  return h("span", { class: "stack", role: "img", title: text.map(([s, n]) => `${n} ${s}`).join(", "),
    "aria-label": `${tasks.total} subtasks: ${text.map(([s, n]) => `${n} ${s}`).join(", ")}` },
    text.map(([state, n]) => h("span", { class: stateClass(state === "starting" ? "" : state.toUpperCase()), "width%": (100 * n) / total })));
}

function row(job) {
  return h("tr", { key: job.jid },
    h("td", { class: "name" }, h("a", { href: `#/jobs/${job.jid}`, title: job.name }, truncate(jobName(job))),
      h("span", { class: "mono quiet sub" }, job.jid),
      job.waiting ? h("span", { class: "wrong" }, "Waiting for slots since ", timestamp(job["waiting-since"]), withCode(`: ${job.waiting}`)) : null,
      job.diagnosis.map((finding) => h("span", { class: "wrong", title: finding.advice.replaceAll("`", "") }, withCode(finding.sentence)))),
    h("td", null, badge(job.state)),
    h("td", null, progress(job.tasks)),
    h("td", { class: "num" }, duration(job.duration)),
    h("td", { class: "wide" }, timestamp(job["start-time"])));
}

const COLUMNS = [["Job"], ["State"], ["Subtasks"], ["Duration", "num"], ["Started", "wide"]];

export const overview = {
  title: () => "Overview",
  load: async (_, signal) => {
    const [cluster, jobs] = await Promise.all([get("overview", signal), get("jobs/overview", signal)]);
    return { cluster, jobs: jobs.jobs };
  },
  render: ({ cluster, jobs }, { isHistory }) => {
    const running = jobs.filter((job) => job["end-time"] < 0);
    const ended = jobs.filter((job) => job["end-time"] >= 0).sort((a, b) => b["end-time"] - a["end-time"]);
    return [
      h("h1", { class: "unseen" }, "Overview"),
      isHistory ? null : tiles(cluster),
      isHistory && jobs.length ? null : h("section", { class: "card", key: "running" }, h("h2", null, isHistory ? "History" : "Running jobs"),
        running.length ? table("Running jobs", COLUMNS, running.map(row), "jobs")
          : h("p", { class: "empty" }, isHistory ? "No cluster has archived a job yet."
            : ["No job is running. ", h("code", null, "flow run job.py"), " submits one."])),
      ended.length ? h("section", { class: "card", key: "ended" }, h("h2", null, "Ended jobs"),
        table("Ended jobs", COLUMNS, ended.map(row), "jobs")) : null,
      h("p", { class: "quiet foot" }, `flowyarn ${cluster["flink-version"]}`),
    ];
  },
};
