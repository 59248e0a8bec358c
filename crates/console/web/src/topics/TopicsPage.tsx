import { useState } from "preact/hooks";
import { api, call } from "../api/client";
import { intervalFor, useLive } from "../api/live";
import type { Topic } from "../api/schema";
import { ModeName } from "../durability/modes";
import { ConfigTable } from "../ui/Configs";
import { DialogButton } from "../ui/dialog";
import { Checkbox } from "../ui/fields";
import { byteRate, bytes, count, rate } from "../ui/format";
import { Icon } from "../ui/Icon";
import { Card, Page } from "../ui/layout";
import { href } from "../ui/route";
import { Badge, Empty, Loaded, Warnings } from "../ui/status";
import { type Column, Filter, numberColumn, Table } from "../ui/Table";
import { CreateTopic } from "./dialogs";

export function TopicHealth({ topic }: { topic: Topic }) {
  const { offline_partitions: offline, under_replicated_partitions: underReplicated } = topic;
  if (offline > 0) return <Badge tone="bad">{count(offline)} offline</Badge>;
  if (underReplicated > 0) return <Badge tone="warn">{count(underReplicated)} under-replicated</Badge>;
  return <Badge tone="ok">In sync</Badge>;
}

const COLUMNS: Column<Topic>[] = [
  {
    title: "Topic",
    kind: "fill",
    sort: (topic) => topic.name,
    cell: (topic) => (
      <>
        <a href={href(["topics", topic.name])}>{topic.name}</a> {topic.internal && <Badge>internal</Badge>}{" "}
        {topic.mirror && <Badge tone="info">mirror</Badge>} {topic.protected && <Badge>protected</Badge>}{" "}
        {topic.restricted && <Badge tone="warn">restricted</Badge>}
      </>
    ),
  },
  {
    title: "Durability",
    sort: (topic) => topic.durability,
    cell: (topic) => <ModeName durability={topic.durability} />,
  },
  {
    title: "Replicas",
    sort: (topic) => -(topic.offline_partitions * 1e6 + topic.under_replicated_partitions),
    cell: (topic) => <TopicHealth topic={topic} />,
  },
  numberColumn("Partitions", (topic) => topic.partitions, count),
  numberColumn("Offsets", (topic) => topic.retained_offsets, count),
  numberColumn("Size", (topic) => topic.retained_bytes, bytes),
  numberColumn("Records in", (topic) => topic.rates?.records_in_per_second, rate),
  numberColumn("Bytes in", (topic) => topic.rates?.bytes_in_per_second, byteRate),
  numberColumn("Bytes out", (topic) => topic.rates?.bytes_out_per_second, byteRate),
];

export function TopicsPage() {
  const live = useLive(
    () => call(api.GET("/api/v1/topics")),
    [],
    // A row costs the cluster about as much as 25 partitions.
    (list) => intervalFor(list.topics.reduce((rows, topic) => rows + Math.max(1, topic.partitions / 25), 0)),
  );
  const [query, setQuery] = useState("");
  const [showsInternal, setShowsInternal] = useState(false);
  return (
    <Page
      title="Topics"
      summary="Kafka and RocketMQ clients share the same topics."
      actions={
        <>
          <a class="button" href={href(["topic-defaults"])}>
            Defaults
          </a>
          <DialogButton class="primary" dialog={<CreateTopic />}>
            <Icon name="plus" /> Create topic
          </DialogButton>
        </>
      }
    >
      <Loaded live={live}>
        {({ topics, warnings }) => (
          <>
            <Warnings of={warnings} />
            <Card
              tools={
                topics.length > 0 && (
                  <>
                    <Filter label="Filter topics" value={query} onChange={setQuery} />
                    <Checkbox
                      label="Show internal topics"
                      checked={showsInternal}
                      onChange={() => setShowsInternal(!showsInternal)}
                    />
                  </>
                )
              }
            >
              <Table
                label="Topics"
                columns={COLUMNS}
                rows={showsInternal ? topics : topics.filter((topic) => !topic.internal)}
                rowKey={(topic) => topic.name}
                filter={{ query, text: (topic) => topic.name }}
                empty={
                  <Empty icon="topics" title="No topics yet">
                    Create one here, or run <code>duolog topic create orders</code>.
                  </Empty>
                }
              />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

export function TopicDefaultsPage() {
  return (
    <Page
      title="Defaults"
      parent={{ label: "Topics", href: href(["topics"]) }}
      summary="These values apply to every topic that does not set its own."
    >
      <ConfigTable
        own="cluster"
        load={() => call(api.GET("/api/v1/topic-defaults"))}
        alter={(body) => call(api.PATCH("/api/v1/topic-defaults", { body }))}
      />
    </Page>
  );
}
