// One job: its vertices as a graph, a vertex's subtasks, what failed, how it was configured.

import { actions, forgetNews, told } from "./actions.js";
import { get } from "./api.js";
import { checkpoints, load as loadCheckpoints } from "./checkpoints.js";
import { h } from "./dom.js";
import { exceptions } from "./exceptions.js";
import { flow, forget } from "./flow.js";
import { bytes, count, duration, exact, named, percent, short } from "./format.js";
import { graph } from "./graph.js";
import { badge, facts, meter, moment, table, tabs } from "./parts.js";
import { profile } from "./profile.js";
import { trends } from "./trends.js";

const METRICS_MAX = 100;
const OVER = ["FINISHED", "CANCELED", "FAILED", "SUSPENDED"];

async function load([id, page, chosen], signal) {
  const path = `jobs/${encodeURIComponent(id)}`;
  const failures = get(`${path}/exceptions`, signal);
  const [job, exceptions] = await Promise.all([get(path, signal), page === "exceptions" ? failures : failures.catch(hidden)]);
  const data = { job, exceptions };
  if (page === "configuration") {
    [data.config, data.options] = await Promise.all([get(`${path}/config`, signal), get(`${path}/checkpoints/config`, signal)]);
  }
  if (page === "checkpoints") data.checkpoints = await loadCheckpoints(path, chosen, signal);
  if (page === "vertex" && job.vertices.some((one) => one.id === chosen)) {
    const of = `${path}/vertices/${encodeURIComponent(chosen)}`;
    [data.vertex, data.watermarks, data.metrics, data.work] = await Promise.all([get(of, signal), get(`${of}/watermarks`, signal),
      loadMetrics(of, signal), loadWork(of, signal)]);
  }
  if (!page || page === "vertex") data.trends = await get(`${path}/trends`, signal).catch(unknown);
  return data;
}

/** What only running jobs have, or newer archives. */
function unknown(error) {
  if (error.status !== 404) throw error;
}

const OURS = /(^|\.)(num(Records|Bytes)\w+|current\w*Watermark)$/; // shown elsewhere

/** Metrics of a vertex's operators and functions, combined over its subtasks. */
async function loadMetrics(vertex, signal) {
  const path = `${vertex}/subtasks/metrics`;
  const names = (await get(path, signal).catch(unknown) ?? []).map((one) => one.id).filter((name) => name.includes(".") && !OURS.test(name));
  if (!names.length) return [];
  return get(`${path}?agg=sum,min,max&${names.slice(0, METRICS_MAX).map((name) => `get=${encodeURIComponent(name)}`).join("&")}`, signal);
}

const BUSY_PARTS = { busyComputingTimeMsPerSecond: "functions compute", busyWaitingTimeMsPerSecond: "functions wait", busyEngineTimeMsPerSecond: "flowyarn" };
const WORK = [...Object.keys(BUSY_PARTS), "inputQueueRecords", "estimatedTimeToConsumeBuffersMs", "watermarkLag"];

/** The metrics that say how a vertex keeps up, by name: sum and maximum over its subtasks. */
async function loadWork(vertex, signal) {
  const values = await get(`${vertex}/subtasks/metrics?agg=sum,max&get=${WORK.join(",")}`, signal).catch(unknown) ?? [];
  return Object.fromEntries(values.map((one) => [one.id, one]));
}

/** Exceptions are their owner's; whoever else looks at the job is asked for the token when he wants them. */
function hidden(error) {
  if (error.status !== 401) throw error;
  return { exceptionHistory: { entries: [] } };
}

function head(job, tools) {
  const over = OVER.includes(job.state);
  return h("section", { class: "card head" },
    h("div", { class: "row between" },
      h("div", null, h("p", { class: "crumb" }, h("a", { href: "#/" }, "Overview"), " / Job"),
        h("h1", { title: job.name }, short(named(job)), " ", badge(job.state))),
      over || !tools.webCancel ? null : actions(job, tools)),
    facts([["Job id", h("span", { class: "mono" }, job.jid)], ["Started", moment(job["start-time"])],
      ["Duration", duration(job.duration)], ["Ended", moment(job["end-time"])], ["Kind", job["job-type"].toLowerCase()],
      job.restarts ? ["Restarts", h("a", { href: `#/jobs/${job.jid}/checkpoints` }, count(job.restarts))] : null,
      job.logs ? ["Logs", job.logs.url ? h("a", { href: job.logs.url, title: job.logs.command }, "in YARN") : h("code", null, job.logs.command)] : null]),
    job.waiting ? h("p", { class: "notice wait" }, `Waits: ${job.waiting}`) : null,
    job.diagnosis.map((found) => h("p", { class: "notice wait", key: found.sentence }, `${found.sentence}. `,
      h("span", { class: "quiet" }, `What helps: ${found.advice}.`))),
    told());
}

/** Vertices by id, with what their place in the plan says. */
function withPlaces(job) {
  const read = new Set(job.plan.nodes.flatMap((node) => (node.inputs ?? []).map((input) => input.id)));
  const fed = new Set(job.plan.nodes.filter((node) => node.inputs?.length).map((node) => node.id));
  return new Map(job.vertices.map((one) => [one.id, { ...one, source: !fed.has(one.id), sink: !read.has(one.id) }]));
}

const rate = (value) => (value ? h("span", { class: "quiet" }, ` ${count(value)}/s`) : null);

function vertexRow(job, vertex, state, chosen) {
  const number = (value, perSecond) => h("td", { class: "num", title: exact(value) }, count(value), rate(perSecond));
  return h("tr", { key: vertex.id, class: chosen ? "chosen" : null },
    h("td", { class: "name" }, h("a", { href: `#/jobs/${job.jid}/vertex/${vertex.id}`, title: vertex.name }, short(vertex.name))),
    h("td", null, badge(vertex.status)),
    h("td", { class: "num" }, vertex.parallelism),
    number(state.read, state.readRate), number(state.written, state.writtenRate),
    h("td", null, meter(state.busy, "Busy")), h("td", null, meter(state.pressed, "Back-pressured", "pressed")),
    h("td", { class: "num" }, duration(vertex.duration)));
}

function subtaskRow(job, one, watermark) {
  const state = flow(`${one.subtask}/${one.attempt}/${job.jid}`, one.metrics, job.now, one.status === "RUNNING");
  const io = one.metrics;
  return h("tr", { key: one.subtask },
    h("td", { class: "num" }, one.subtask), h("td", null, badge(one.status)), h("td", { class: "num" }, one.attempt + 1),
    h("td", null, one["taskmanager-id"] !== "(unassigned)" ? h("a", { href: `#/taskmanager/${encodeURIComponent(one["taskmanager-id"])}` }, one.host) : "–"),
    h("td", { class: "num", title: exact(io["read-records"]) }, count(io["read-records"]), rate(state.readRate)),
    h("td", { class: "num", title: exact(io["write-records"]) }, count(io["write-records"]), rate(state.writtenRate)),
    h("td", { class: "num" }, bytes(io["read-bytes"])), h("td", { class: "num" }, bytes(io["write-bytes"])),
    h("td", null, meter(state.busy, "Busy")), h("td", null, meter(state.pressed, "Back-pressured", "pressed")),
    h("td", { class: "num" }, watermark), h("td", { class: "num" }, duration(one.duration)));
}

/** What a running vertex is busy with, what waits before it, and how far its event time is behind. */
function keepingUp(work) {
  const parts = Object.entries(BUSY_PARTS).map(([id, words]) => [words, work[id]?.sum ?? 0]);
  const busy = parts.reduce((sum, [, ms]) => sum + ms, 0);
  const { inputQueueRecords: queued, estimatedTimeToConsumeBuffersMs: needed, watermarkLag: lag } = work;
  return facts([
    busy ? ["While it is busy", parts.map(([words, ms]) => `${words} ${percent(ms / busy)}`).join(", ")] : null,
    queued ? ["Waiting before it", `${count(queued.sum)} records, ${duration(needed.max)} of work`] : null,
    lag ? ["Event time is behind by", duration(Math.max(lag.max, 0))] : null]);
}

function subtasks(job, details, watermarks, work) {
  const marks = new Map(watermarks.map((one) => [Number(one.id.split(".")[0]), Number(one.value)]));
  const mark = (index) => (Math.abs(marks.get(index) ?? Infinity) < 8e15 ? moment(marks.get(index)) : "–");
  const columns = [["Subtask", "num"], ["State"], ["Attempt", "num"], ["Host"], ["Records in", "num"], ["out", "num"],
    ["Bytes in", "num"], ["out", "num"], ["Busy"], ["Back-pressure"], ["Watermark", "num"], ["Duration", "num"]];
  return h("section", { class: "card", key: `subtasks-${details.id}` },
    h("div", { class: "row between" }, h("h2", null, details.name), h("a", { href: `#/jobs/${job.jid}`, class: "quiet" }, "Close")),
    job.state === "RUNNING" ? keepingUp(work) : null,
    table(`Subtasks of ${details.name}`, columns, details.subtasks.map((one) => subtaskRow(job, one, mark(one.subtask)))));
}

const amount = (value) => (Number.isInteger(value) ? count(value) : value.toPrecision(4));

function metrics(details, values) {
  const columns = [["Metric"], ["Sum", "num"], ["Least", "num"], ["Greatest", "num"]];
  return h("section", { class: "card", key: `metrics-${details.id}` }, h("h2", null, "Metrics of its functions"),
    table(`Metrics of ${details.name}`, columns, values.map((one) => h("tr", { key: one.id }, h("td", { class: "name" }, one.id),
      ["sum", "min", "max"].map((kind) => h("td", { class: "num", title: one[kind] }, amount(one[kind])))))));
}

function vertices(data, vertexId) {
  const { job } = data;
  const known = withPlaces(job);
  const flows = new Map(job.vertices.map((one) =>
    [one.id, { read: one.metrics["read-records"], written: one.metrics["write-records"], readRate: one["read-rate"] ?? 0,
      writtenRate: one["write-rate"] ?? 0, busy: one["busy-max"], pressed: one["back-pressured-max"] }]));
  const choose = (id) => {
    location.hash = id === vertexId ? `#/jobs/${job.jid}` : `#/jobs/${job.jid}/vertex/${id}`;
  };
  const columns = [["Vertex"], ["State"], ["Parallelism", "num"], ["Records in", "num"], ["Records out", "num"], ["Busy (max)"],
    ["Back-pressure (max)"], ["Duration", "num"]];
  return [
    h("section", { class: "card", key: "graph" },
      graph({ vertices: known, plan: job.plan.nodes, flows, chosen: vertexId, choose, down: innerWidth < 720 }),
      h("p", { class: "legend quiet" }, h("span", { class: "key busy" }), "busy ", h("span", { class: "key pressed" }), "back-pressured, each by its worst subtask in the last minute")),
    data.vertex ? subtasks(job, data.vertex, data.watermarks, data.work) : null,
    data.vertex && data.metrics.length ? metrics(data.vertex, data.metrics) : null,
    h("section", { class: "card", key: "vertices" }, h("h2", null, "Vertices"),
      table("Vertices", columns, job.vertices.map((one) => vertexRow(job, one, flows.get(one.id), one.id === vertexId)))),
    trends(data),
  ];
}

function settings({ config, options }) {
  const told = config["execution-config"];
  return h("section", { class: "card" }, h("h2", null, "How it runs"),
    facts([["Parallelism", told["job-parallelism"]], ["Restart strategy", told["restart-strategy"]],
      ["Checkpoints", options.interval < 1e15 ? `every ${duration(options.interval)}` : "none"], ["State backend", options.state_backend]]));
}

export const job = {
  title: ({ job: one }) => short(named(one)),
  load,
  keeps: (before, after) => before[0] === after[0] && (before[1] ?? "vertex") === (after[1] ?? "vertex"),
  leave: () => {
    forget();
    forgetNews();
  },
  render: (data, { args: [id, page, chosen], ...tools }) => {
    const base = `#/jobs/${id}`;
    const pages = { exceptions, configuration: settings, checkpoints, profile };
    const shown = Object.hasOwn(pages, page ?? "") ? page : "";
    const failed = data.exceptions.exceptionHistory.entries.length;
    return [
      head(data.job, tools),
      tabs("Of this job", shown ? `${base}/${shown}` : base, [[base, "Vertices"], [`${base}/exceptions`, "Exceptions", failed],
        [`${base}/checkpoints`, "Checkpoints"], tools.webCancel && !OVER.includes(data.job.state) ? [`${base}/profile`, "Profile"] : null,
        [`${base}/configuration`, "Configuration"]]),
      shown ? pages[shown](data, { ...tools, chosen }) : vertices(data, page === "vertex" ? chosen : undefined),
    ];
  },
};
