// Current throughput and load of subtasks, computed from the counter deltas between samples.

const SAMPLES_MAX = 4; // covers about ten seconds
const samplesByKey = new Map();

/** Sample REST counters. Return totals, records per second, and busy and backpressure ratios. */
export function flow(key, metrics, now, running) {
  const sample = {
    now,
    read: metrics["read-records"],
    written: metrics["write-records"],
    busy: metrics["accumulated-busy-time"],
    idle: metrics["accumulated-idle-time"],
    pressed: metrics["accumulated-backpressured-time"],
  };
  let samples = samplesByKey.get(key) ?? [];
  if (samples.length && sample.read < samples.at(-1).read) samples = []; // new attempt
  if (!samples.length || samples.at(-1).now !== now)
    samples = [...samples, sample].slice(-SAMPLES_MAX);
  samplesByKey.set(key, samples);
  const delta = (name) => Math.max(0, sample[name] - samples[0][name]);
  const elapsedMs = now - samples[0].now;
  const recentTotal = delta("busy") + delta("idle") + delta("pressed");
  const total = sample.busy + sample.idle + sample.pressed;
  const share = (name) => {
    if (!running) return 0;
    if (recentTotal > 0) return delta(name) / recentTotal;
    return total ? sample[name] / total : 0;
  };
  return {
    read: sample.read,
    written: sample.written,
    readRate: running && elapsedMs ? (delta("read") * 1000) / elapsedMs : 0,
    writtenRate: running && elapsedMs ? (delta("written") * 1000) / elapsedMs : 0,
    busy: share("busy"),
    pressed: share("pressed"),
  };
}

/** Discard all samples, for example before another job is displayed. */
export const clearSamples = () => samplesByKey.clear();
