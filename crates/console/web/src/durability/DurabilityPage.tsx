import { useRef, useState } from "preact/hooks";
import { api, call } from "../api/client";
import { intervalFor, useLive } from "../api/live";
import type { Exposure, TopicDurability } from "../api/schema";
import { count, latency, rate } from "../ui/format";
import { Card, Page } from "../ui/layout";
import { href, route } from "../ui/route";
import { Empty, known, Loaded, NONE, UNKNOWN } from "../ui/status";
import { type Column, Filter, numberColumn, Table } from "../ui/Table";
import { LossBanner, LossReports, useLosses } from "./losses";
import { LossPage } from "./LossPage";
import { FAILURES, ModeName, TopicOutcome } from "./modes";
import { TopicPanel } from "./TopicPanel";

const exposed = ({ records }: Exposure) => <span class={records ? "at-risk" : "muted"}>{count(records)}</span>;

const COLUMNS: Column<TopicDurability>[] = [
  {
    title: "Topic",
    kind: "fill",
    sort: (row) => row.topic,
    cell: (row) => <a href={href(["durability", row.topic])}>{row.topic}</a>,
  },
  { title: "Mode", sort: (row) => row.durability, cell: (row) => <ModeName durability={row.durability} /> },
  ...FAILURES.map(({ key, short }) => ({
    title: short,
    cell: (row: TopicDurability) => <TopicOutcome topic={row} failure={key} isShort />,
  })),
  numberColumn("Records in", (row) => row.rates?.records_in_per_second, rate),
  {
    title: "Latency p50",
    kind: "number",
    sort: (row) => row.produce_latency?.p50_ms,
    cell: (row) => (row.produce_latency ? latency(row.produce_latency.p50_ms) : row.rates ? NONE : UNKNOWN),
  },
  {
    title: "Unreplicated",
    kind: "number",
    sort: (row) => row.exposure?.leader_loss.records,
    cell: (row) => known(row.exposure?.leader_loss, exposed),
  },
  {
    title: "Unflushed",
    kind: "number",
    sort: (row) => row.exposure?.power_loss.records,
    cell: (row) => known(row.exposure?.power_loss, exposed),
  },
];

/** Lists the dead-letter and trace topics last. */
async function load() {
  const { topics } = await call(api.GET("/api/v1/durability"));
  const isInternal = ({ topic }: TopicDurability) => Number(/^(%DLQ%|RMQ_SYS_)/.test(topic));
  return { topics: topics.sort((a, b) => isInternal(a) - isInternal(b)) };
}

function busiest(topics: TopicDurability[]): string | undefined {
  const traffic = (topic: TopicDurability) => topic.rates?.records_in_per_second ?? 0;
  return topics.toSorted((a, b) => traffic(b) - traffic(a))[0]?.topic;
}

export function DurabilityPage({ topic }: { topic?: string }) {
  const report = route.value.query.get("report");
  return report ? <LossPage id={report} /> : <Topics topic={topic} />;
}

function Topics({ topic }: { topic?: string }) {
  const losses = useLosses();
  const live = useLive(load, [], (report) => intervalFor(report.topics.length, 3000));
  const [query, setQuery] = useState("");
  // The default is chosen once, so that the page does not jump between topics.
  const fallback = useRef<string>(undefined);
  if (live.data && !live.data.topics.some((row) => row.topic === fallback.current)) {
    fallback.current = busiest(live.data.topics);
  }
  const selected = topic || fallback.current;

  return (
    <Page
      title="Durability"
      summary="What an acknowledgement survives, what could be lost right now, and what was lost."
    >
      <LossBanner losses={losses.data} />
      {selected && <TopicPanel key={selected} name={selected} topics={live.data?.topics ?? []} />}
      <Loaded live={live}>
        {({ topics }) => (
          <Card
            title="All topics"
            tools={topics.length > 0 && <Filter label="Filter topics" value={query} onChange={setQuery} />}
          >
            <Table
              label="Durability of all topics"
              columns={COLUMNS}
              rows={topics}
              rowKey={(row) => row.topic}
              filter={{ query, text: (row) => `${row.topic} ${row.durability}` }}
              isSelected={(row) => row.topic === selected}
              pageRows={25}
              empty={
                <Empty icon="durability" title="No topics yet">
                  Each topic chooses whether an acknowledgement waits for replication and for the disk.{" "}
                  <a href={href(["topics"])}>Create a topic</a> to compare the four modes.
                </Empty>
              }
            />
          </Card>
        )}
      </Loaded>
      <LossReports live={losses} />
    </Page>
  );
}
