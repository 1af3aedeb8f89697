// How busy subtasks are now: from what their counters grew by between two looks.

const KEPT = 4; // looks; the figures are those of about ten seconds
const seen = new Map();

/** Of counters as REST gives them: totals, records a second, shares of time busy and back-pressured. */
export function flow(key, metrics, now, running) {
  const look = {
    now,
    read: metrics["read-records"],
    written: metrics["write-records"],
    busy: metrics["accumulated-busy-time"],
    idle: metrics["accumulated-idle-time"],
    pressed: metrics["accumulated-backpressured-time"],
  };
  let looks = seen.get(key) ?? [];
  if (looks.length && look.read < looks.at(-1).read) looks = []; // another attempt
  if (!looks.length || looks.at(-1).now !== now) looks = [...looks, look].slice(-KEPT);
  seen.set(key, looks);
  const grown = (name) => Math.max(0, look[name] - looks[0][name]);
  const passed = now - looks[0].now;
  const told = grown("busy") + grown("idle") + grown("pressed");
  const total = look.busy + look.idle + look.pressed;
  const share = (name) => {
    if (!running) return 0;
    if (told > 0) return grown(name) / told;
    return total ? look[name] / total : 0;
  };
  return {
    read: look.read,
    written: look.written,
    readRate: running && passed ? (grown("read") * 1000) / passed : 0,
    writtenRate: running && passed ? (grown("written") * 1000) / passed : 0,
    busy: share("busy"),
    pressed: share("pressed"),
  };
}

/** Forgets all: for another job. */
export const forget = () => seen.clear();
