// The SQL tab, and the operator descriptions that the vertex details also display.

import { h } from "./dom.js";
import { truncate } from "./format.js";

const ENTITIES = { lt: "<", gt: ">", amp: "&" };

/** Return the description of each operator in a vertex, from the plan's `a<br/>+- b<br/>` format. */
export function descriptions(job, vertexId) {
  const tree = job.plan.nodes.find((node) => node.id === vertexId)?.description ?? "";
  return tree.split("<br/>").filter(Boolean).map((line) => line.replace(/^ *\+- /, "").replace(/&(lt|gt|amp);/g, (_, name) => ENTITIES[name]));
}

/** Render a vertex's operators, or nothing if their descriptions only repeat the vertex name. */
export function operators(job, vertex) {
  const lines = descriptions(job, vertex.id);
  if (lines.every((line) => vertex.name.includes(line))) return null;
  return h("ol", { class: "operators", "aria-label": `Operators of ${vertex.name}` }, lines.map((line) =>
    h("li", null, line.split(/(?<=^|; )(\w+)(?=\()/).map((part, index) => (index % 2 ? h("b", null, part) : part)))));
}

export function sql({ job, sql: { statements, masked } }) {
  return [
    h("section", { class: "card", key: "statements" }, h("h2", null, statements.length === 1 ? "Statement" : "Statements"),
      statements.map((statement) => h("pre", { class: "statement" }, statement)),
      masked ? h("p", { class: "quiet" }, "Literals are displayed as ?, because they may be confidential.") : null),
    h("section", { class: "card", key: "operators" }, h("h2", null, "Operators"),
      job.vertices.map((vertex) => [
        h("h3", null, h("a", { href: `#/jobs/${job.jid}/vertex/${vertex.id}` }, truncate(vertex.name))), operators(job, vertex)])),
  ];
}
