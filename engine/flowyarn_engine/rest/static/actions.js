// Actions for the job's owner: take a savepoint, stop, rescale and cancel.

import { runOperation, put, RequestError } from "./api.js";
import { h } from "./dom.js";
import { jobName, truncate } from "./format.js";
import { confirmation, withCode } from "./parts.js";

let actionStatus; // { jid, text, kind }: progress or result of the last action

export const clearStatus = () => { actionStatus = undefined; };

async function runAction({ jid }, { redraw, refresh }, progressText, action) {
  actionStatus = { jid, text: `${progressText} …`, kind: "wait" };
  redraw();
  try {
    const message = await action();
    actionStatus = message ? { jid, text: message, kind: "good" } : undefined;
  } catch (error) {
    if (!(error instanceof RequestError)) throw error;
    actionStatus = { jid, text: error.message, kind: "bad" };
  }
  redraw();
  refresh();
}

const DIRECTORY = { label: "Directory", placeholder: "default: from the job's configuration" };

function savepoint(job, tools) {
  confirmation("Take a savepoint?", "The job keeps running.", "Take savepoint", (directory) => runAction(job, tools, "Taking a savepoint", async () => {
    const { location } = await runOperation(`jobs/${job.jid}/savepoints`, { "target-directory": directory || null });
    return `Savepoint stored in ${location}.`;
  }), DIRECTORY);
}

function stop(job, tools) {
  confirmation(`Stop “${truncate(jobName(job))}” with a savepoint?`, "You can resume the job from the savepoint with flow run -s.", "Stop the job", (directory) => runAction(job, tools, "Stopping the job", async () => {
    const path = `jobs/${job.jid}`;
    const { location } = await runOperation(`${path}/stop`, { targetDirectory: directory || null }, `${path}/savepoints`);
    return `Savepoint stored in ${location}.`;
  }), DIRECTORY);
}

function rescale(job, tools) {
  const currentParallelism = Math.max(...job.vertices.map((vertex) => vertex.parallelism));
  confirmation("Rescale the job?", "The job takes a checkpoint and restarts from it.", "Rescale", (parallelism) => runAction(job, tools, "Rescaling the job", async () => {
    const path = `jobs/${job.jid}/rescaling`;
    await runOperation(`${path}?parallelism=${encodeURIComponent(parallelism)}`, undefined, path);
    return `The job runs with parallelism ${parallelism}.`;
  }), { label: "Parallelism", value: String(currentParallelism), type: "number" });
}

function cancel(job, tools) {
  confirmation(`Cancel “${truncate(jobName(job))}”?`, "The job ends immediately, without a savepoint. This cannot be undone.", "Cancel the job", () =>
    runAction(job, tools, "Canceling the job", () => put(`jobs/${job.jid}/yarn-cancel`).then(() => "")));
}

export function actions(job, tools) {
  const disabled = actionStatus?.kind === "wait" || job.state !== "RUNNING";
  const button = (text, handler) => h("button", { disabled, onclick: () => handler(job, tools) }, text);
  return h("div", { class: "row actions" },
    job["job-type"] === "BATCH" ? null : [button("Savepoint", savepoint), button("Rescale", rescale), button("Stop", stop)],
    h("button", { class: "danger", id: "cancel", disabled: job.state === "CANCELLING", onclick: () => cancel(job, tools) }, "Cancel job"));
}

export const statusNotice = (job) => (actionStatus?.jid === job.jid ? h("p", { class: `notice ${actionStatus.kind}`, role: "status" }, withCode(actionStatus.text)) : null);
