// One topic: its mode among the four, and its exposure and latency while the page is open.

import { useMemo } from "preact/hooks";
import { api, ApiError, call } from "../api/client";
import { type History, record, useLive } from "../api/live";
import type { Exposure, TopicDurability } from "../api/schema";
import { Chart, type Period } from "../ui/Chart";
import { bytes, compact, count, latency, plural, rate, sentence } from "../ui/format";
import { href, navigate } from "../ui/route";
import { Badge, Loaded, Notice, type Tone, Warnings } from "../ui/status";
import { ModeMatrix } from "./ModeMatrix";
import { modeColour } from "./modes";

const NO_LEADER = "Unknown, because a leader is missing";
const SPAN_MS = 120_000;
const SPAN_MIN_MS = 30_000;
/** With more topics, the table's filter is the better way to choose one. */
const CHOICES_MAX = 200;

async function load(name: string, history?: History<TopicDurability>) {
  const report = await call(api.GET("/api/v1/durability", { params: { query: { topic: name } } }));
  const [topic] = report.topics;
  if (!topic) throw new ApiError(404, `The topic ${name} does not exist. Choose one below.`);
  return { ...report, topic, history: record(history, topic, SPAN_MS, 4000) };
}

export function TopicPanel({ name, topics }: { name: string; topics: TopicDurability[] }) {
  const live = useLive<Awaited<ReturnType<typeof load>>>((previous) => load(name, previous?.history), [name], 1000);
  const choices = new Set([...topics.slice(0, CHOICES_MAX).map((row) => row.topic), name]);
  return (
    <Loaded live={live}>
      {({ topic, modes, history, warnings }) => (
        <>
          <section class="card" aria-label="Durability modes">
            <header class="card-header">
              <label class="row topic-choice">
                <span class="muted">Topic</span>
                <select value={name} onChange={(event) => navigate(href(["durability", event.currentTarget.value]))}>
                  {[...choices].map((choice) => (
                    <option key={choice}>{choice}</option>
                  ))}
                </select>
              </label>
              <span class="muted">
                {plural(topic.partitions, "partition")} · {plural(topic.replicas, "replica")}
                {topic.flush_ms != null && ` · flushed within ${latency(topic.flush_ms)}`}
                {topic.rates && ` · ${rate(topic.rates.records_in_per_second).replace("/", " records/")}`}
              </span>
            </header>
            <ModeMatrix topic={topic} modes={modes} />
            {!live.error && <Verdict topic={topic} history={history} />}
          </section>
          {topic.note && <Notice tone="warn">{sentence(topic.note)}</Notice>}
          <Plots history={history} />
          <Warnings of={warnings} />
        </>
      )}
    </Loaded>
  );
}

function Plots({ history }: { history: History<TopicDurability> }) {
  const timesMs = useMemo(() => history.map((point) => point.timeMs), [history]);
  const values = (pick: (topic: TopicDurability) => number | undefined) =>
    history.map(({ value }) => value && pick(value));
  const periods: Period[] = [];
  for (const { timeMs, value } of history) {
    if (value && value.durability !== periods.at(-1)?.label) {
      periods.push({ startMs: timeMs, label: value.durability, colour: modeColour(value.durability) });
    }
  }
  const spanMs = Math.max(SPAN_MIN_MS, Math.min(SPAN_MS, timesMs.at(-1)! - timesMs[0]!));
  const axis = { timesMs, spanMs, periods, height: 170 };
  return (
    <div class="charts">
      <Chart
        {...axis}
        title="Acknowledged, and could still be lost"
        hint="records"
        format={count}
        formatAxis={compact}
        minTop={10}
        emptyText={NO_LEADER}
        series={[
          {
            label: "If all machines lose power",
            colour: "--series-4",
            isGapUnknown: true,
            isFilled: true,
            values: values((topic) => topic.exposure?.power_loss.records),
          },
          {
            label: "If the leaders fail",
            colour: "--bad",
            isGapUnknown: true,
            isFilled: true,
            values: values((topic) => topic.exposure?.leader_loss.records),
          },
        ]}
      />
      <Chart
        {...axis}
        title="Time to acknowledge"
        hint="in the broker, over 5 s"
        format={latency}
        minTop={0.1}
        emptyText={history.at(-1)?.value?.exposure ? "Produce to this topic to see its latency" : NO_LEADER}
        series={[
          {
            label: "Median",
            colour: "--text",
            values: values((topic) => topic.produce_latency?.p50_ms),
          },
          { label: "99th percentile", colour: "--series-6", values: values((topic) => topic.produce_latency?.p99_ms) },
        ]}
      />
    </div>
  );
}

const amount = (exposure: Exposure) =>
  `${plural(exposure.records, "record")} (${bytes(exposure.bytes)}, the last ${latency(exposure.age_ms)})`;

/** The exposure in words. It changes every second, so it is not announced. */
function Verdict({ topic, history }: { topic: TopicDurability; history: History<TopicDurability> }) {
  const peak = Math.max(...history.map(({ value }) => value?.exposure?.power_loss.records ?? 0));
  const { exposure } = topic;
  let text = `The records that the topic still has are on ${topic.replicas > 1 ? "the disks of a quorum" : "the disk"}.`;
  let tone: Tone = "ok";
  if (!exposure) {
    tone = "neutral";
    text = `The exposure is unknown: ${count(topic.partitions_unknown)} of ${plural(topic.partitions, "partition")} have no leader that responds.`;
  } else if (exposure.power_loss.records > 0 || exposure.leader_loss.records > 0) {
    tone = "warn";
    text = `A power loss of all machines could lose up to ${amount(exposure.power_loss)}.`;
    if (exposure.leader_loss.records > 0)
      text += ` The failure of the leaders would lose ${amount(exposure.leader_loss)}.`;
  } else if (peak > 0 && !topic.survives.power_loss_of_all_machines.kept) {
    tone = "neutral";
    text += ` Within the plotted time, up to ${plural(peak, "record")} could have been lost.`;
  }
  return (
    <p class="verdict">
      <Badge tone={tone}>Right now</Badge> {text}
    </p>
  );
}
