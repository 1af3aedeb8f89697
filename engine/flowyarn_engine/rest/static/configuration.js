// The cluster configuration, with secrets masked by the JobManager, and the Python version.

import { get } from "./api.js";
import { h } from "./dom.js";
import { facts, table } from "./parts.js";

let query = "";

export const configuration = {
  title: () => "Configuration",
  load: async (_, signal) => {
    const [options, environment, config] = await Promise.all([
      get("jobmanager/config", signal), get("jobmanager/environment", signal), get("config", signal)]);
    return { options, environment, config };
  },
  render: ({ options, environment, config }, { redraw }) => {
    const matches = options.filter((option) => `${option.key} ${option.value}`.toLowerCase().includes(query));
    const search = (event) => {
      query = event.target.value.toLowerCase();
      redraw();
    };
    return [
      h("h1", null, "Configuration"),
      h("section", { class: "card" }, h("h2", null, "JobManager"),
        facts([["flowyarn", config["flink-version"]], ["Python", environment.jvm.version], ["Architecture", environment.jvm.arch]])),
      h("section", { class: "card" },
        h("div", { class: "row between" }, h("h2", null, "Configured options"),
          h("input", { type: "search", placeholder: "Filter", "aria-label": "Filter the options", oninput: search })),
        matches.length ? table("Configured options", [["Key"], ["Value"]], matches.map((option) =>
          h("tr", { key: option.key }, h("td", { class: "mono" }, option.key), h("td", { class: "mono break" }, option.value))))
          : h("p", { class: "empty" }, options.length ? "No matching options." : "No options are set. All options have their default values.")),
    ];
  },
  leave: () => {
    query = "";
  },
};
