// What the owner of a job can do with it: savepoint, stop, another parallelism, cancel.

import { carryOut, put, RequestError } from "./api.js";
import { h } from "./dom.js";
import { named, short } from "./format.js";
import { confirmation } from "./parts.js";

let news; // { text, kind }: what came of the last one

export const forgetNews = () => { news = undefined; };

async function act({ redraw, refresh }, doing, work) {
  news = { text: `${doing} …`, kind: "wait" };
  redraw();
  try {
    const done = await work();
    news = done ? { text: done, kind: "good" } : undefined;
  } catch (error) {
    if (!(error instanceof RequestError)) throw error;
    news = { text: error.message, kind: "bad" };
  }
  redraw();
  refresh();
}

const DIRECTORY = { label: "Directory", placeholder: "where the job's options say" };

function savepoint(job, tools) {
  confirmation("Take a savepoint?", "The job goes on meanwhile.", "Take it", (directory) => act(tools, "A savepoint is taken", async () => {
    const { location } = await carryOut(`jobs/${job.jid}/savepoints`, { "target-directory": directory || null });
    return `Savepoint stored in ${location}.`;
  }), DIRECTORY);
}

function stop(job, tools) {
  confirmation(`Stop “${short(named(job))}” with a savepoint?`, "It can go on from there: flow run -s.", "Stop the job", (directory) => act(tools, "The job stops", async () => {
    const path = `jobs/${job.jid}`;
    const { location } = await carryOut(`${path}/stop`, { targetDirectory: directory || null }, `${path}/savepoints`);
    return `Savepoint stored in ${location}.`;
  }), DIRECTORY);
}

function rescale(job, tools) {
  const now = Math.max(...job.vertices.map((one) => one.parallelism));
  confirmation("Another parallelism?", "The job takes a checkpoint, and begins again from there.", "Rescale", (parallelism) => act(tools, "The job gets another parallelism", async () => {
    const path = `jobs/${job.jid}/rescaling`;
    await carryOut(`${path}?parallelism=${encodeURIComponent(parallelism)}`, undefined, path);
    return `The job runs with parallelism ${parallelism}.`;
  }), { label: "Parallelism", value: String(now), type: "number" });
}

function cancel(job, tools) {
  confirmation(`Cancel “${short(named(job))}”?`, "It ends at once, without a savepoint. This cannot be undone.", "Cancel the job", () =>
    act(tools, "The job is cancelled", () => put(`jobs/${job.jid}/yarn-cancel`).then(() => "")));
}

export function actions(job, tools) {
  const waits = news?.kind === "wait" || job.state !== "RUNNING";
  const button = (text, todo) => h("button", { disabled: waits, onclick: () => todo(job, tools) }, text);
  return h("div", { class: "row actions" },
    job["job-type"] === "BATCH" ? null : [button("Savepoint", savepoint), button("Rescale", rescale), button("Stop", stop)],
    h("button", { class: "danger", id: "cancel", disabled: job.state === "CANCELLING", onclick: () => cancel(job, tools) }, "Cancel job"));
}

export const told = () => (news ? h("p", { class: `notice ${news.kind}`, role: "status" }, news.text) : null);
