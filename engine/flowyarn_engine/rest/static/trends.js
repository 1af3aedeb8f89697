// Charts of each vertex's throughput, busy time and backpressure over the last hour.

import { h } from "./dom.js";
import { count, duration, percent, truncate } from "./format.js";

const [WIDTH, HEIGHT] = [300, 36];
const SPAN_MIN_MS = 600_000; // time axis of a recently started job

/** Render a series over the `span` ms that end at `now`. Null values leave gaps. */
function line(times, values, maximum, now, span, kind) {
  const x = (timeMs) => (WIDTH * (1 - (now - timeMs) / span)).toFixed(1);
  const y = (value) => (HEIGHT - 1 - ((HEIGHT - 2) * value) / maximum).toFixed(1);
  const points = times.map((timeMs, index) => (values[index] === null ? null : `${x(timeMs)} ${y(values[index])}`));
  const path = points.map((point, index) => (point && `${points[index - 1] ? "L" : "M"}${point}`)).filter(Boolean).join("");
  return h("path", { d: path, class: kind });
}

const chart = (label, ...lines) => h("svg", { class: "trend", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
  h("title", null, label), lines);

export function trends({ job, trends: history }) {
  if (!history || history.times.length < 2) return null;
  const { times } = history;
  const span = Math.min(history.span, Math.max(SPAN_MIN_MS, job.now - times[0]));
  return h("section", { class: "card", key: "trends" }, h("h2", null, `Last ${duration(span)}`),
    h("div", { class: "trends" }, job.vertices.filter((vertex) => history.vertices[vertex.id]).map((vertex) => {
      const { records, busy, pressed } = history.vertices[vertex.id];
      const maximum = Math.max(...records);
      const last = records.at(-1) ?? 0;
      return [h("p", { key: `name-${vertex.id}`, title: vertex.name }, truncate(vertex.name)),
        h("figure", { key: `records-${vertex.id}` },
          chart(`Records per second: current ${count(last)}, peak ${count(maximum)}`, line(times, records, maximum || 1, job.now, span, "records")),
          h("figcaption", { class: "quiet" }, `${count(last)}/s, peak ${count(maximum)}/s`)),
        h("figure", { key: `busy-${vertex.id}` },
          chart(`Busy ${percent(busy.at(-1) ?? 0)}, backpressured ${percent(pressed.at(-1) ?? 0)}`,
            line(times, pressed, 1, job.now, span, "pressed"), line(times, busy, 1, job.now, span, "busy")),
          h("figcaption", { class: "quiet" }, `${percent(busy.at(-1) ?? 0)} busy, ${percent(pressed.at(-1) ?? 0)} backpressured`))];
    })));
}
