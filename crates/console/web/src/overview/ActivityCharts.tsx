// Throughput, latency and disk of the last five minutes, from the samples that each node keeps.

import { useMemo } from "preact/hooks";
import { api, call, type Maybe } from "../api/client";
import { useLive } from "../api/live";
import type { Sample } from "../api/schema";
import { Chart } from "../ui/Chart";
import { byteRate, bytes, compact, latency, rate } from "../ui/format";
import { Loaded } from "../ui/status";

const SPAN_MS = 300_000;
/** A short history is plotted on a shorter axis. */
const SPAN_MIN_MS = 60_000;
/** How long the plots wait for a node whose samples lag behind those of the others. */
const SKEW_MS = 3000;

interface Samples {
  /** By node and time. The samples of a node are kept when it stops responding. */
  nodes: Map<number, Map<number, Sample>>;
  silent: number[];
  intervalMs: number;
  /** The newest time for which all responding nodes have reported. */
  endMs?: number;
}

async function load(only?: number, previous?: Samples): Promise<Samples> {
  const query = { since_ms: previous?.endMs };
  const activity = await call(api.GET("/api/v1/cluster/activity", { params: { query } }));
  const selected = activity.nodes.filter(({ node_id }) => only === undefined || node_id === only);
  const newest = selected.flatMap(({ samples }) => samples?.at(-1)?.time_ms ?? []);
  const endMs = newest.length ? Math.max(Math.min(...newest), Math.max(...newest) - SKEW_MS) : previous?.endMs;
  const nodes = selected.map(({ node_id, samples }) => {
    const all = [...(previous?.nodes.get(node_id)?.values() ?? []), ...(samples ?? [])];
    const recent = all.filter((sample) => sample.time_ms >= (endMs ?? 0) - SPAN_MS);
    return [node_id, new Map(recent.map((sample) => [sample.time_ms, sample]))] as const;
  });
  const silent = selected.filter(({ samples }) => !samples).map((node) => node.node_id);
  return { nodes: new Map(nodes), silent, intervalMs: activity.interval_ms, endMs };
}

/** The plots of one node, or of all. */
export function ActivityCharts({ node }: { node?: number }) {
  const live = useLive<Samples>((previous) => load(node, previous), [node]);
  return <Loaded live={live}>{(samples) => <Charts samples={samples} />}</Loaded>;
}

function Charts({ samples }: { samples: Samples }) {
  const { nodes, silent, intervalMs, endMs = 0 } = samples;
  const timesMs = useMemo(() => {
    const startMs = Math.min(...[...nodes.values()].flatMap((byTime) => [...byTime.keys()]));
    const length = Math.max(0, (endMs - startMs) / intervalMs + 1);
    return Array.from({ length }, (_, index) => startMs + index * intervalMs);
  }, [samples]);

  type Pick = (sample: Sample) => Maybe<number>;
  const combine = (pick: Pick, merge: (a: number, b: number) => number) =>
    timesMs.map((time) => {
      const values = [...nodes.values()].flatMap((byTime) => (byTime.has(time) ? (pick(byTime.get(time)!) ?? []) : []));
      return values.length ? values.reduce((a, b) => merge(a, b)) : null;
    });
  const sum = (pick: Pick) => combine(pick, (a, b) => a + b);
  const max = (pick: Pick) => combine(pick, Math.max);

  const without = silent.length > 0 && `without node${silent.length > 1 ? "s" : ""} ${silent.join(", ")}`;
  const axis = { timesMs, spanMs: Math.max(SPAN_MIN_MS, timesMs.length * intervalMs), height: 130 };
  return (
    <div class="charts">
      <Chart
        {...axis}
        title="Records"
        hint={without}
        format={rate}
        formatAxis={(value) => `${compact(value)}/s`}
        minTop={10}
        series={[
          {
            label: "Produced",
            colour: "--series-1",
            isFilled: true,
            values: sum((s) => s.rates.records_in_per_second),
          },
          { label: "Consumed", colour: "--series-2", values: sum((s) => s.rates.records_out_per_second) },
        ]}
      />
      <Chart
        {...axis}
        title="Bytes"
        hint={without}
        format={byteRate}
        isBytes
        minTop={1024}
        series={[
          { label: "Produced", colour: "--series-1", isFilled: true, values: sum((s) => s.rates.bytes_in_per_second) },
          { label: "Consumed", colour: "--series-2", values: sum((s) => s.rates.bytes_out_per_second) },
        ]}
      />
      <Chart
        {...axis}
        title="Latency"
        hint={without || (nodes.size > 1 && "of the slowest node")}
        format={latency}
        emptyText="Nothing was produced or flushed"
        series={[
          { label: "Produce p50", colour: "--series-1", values: max((s) => s.produce_latency?.p50_ms) },
          { label: "Produce p99", colour: "--series-3", values: max((s) => s.produce_latency?.p99_ms) },
          { label: "Fsync p99", colour: "--series-6", values: max((s) => s.fsync_latency?.p99_ms) },
        ]}
      />
      <Chart
        {...axis}
        title="Disk used"
        hint="on the file system of the data directory"
        format={bytes}
        isBytes
        series={[...nodes].map(([id, byTime], index) => ({
          label: `Node ${id}`,
          isGapUnknown: true,
          colour: `--series-${(index % 6) + 1}`,
          values: timesMs.map((time) => byTime.get(time)?.disk_used_bytes),
        }))}
      />
    </div>
  );
}
