import { api, call, topicPath } from "../api/client";
import { intervalFor, useLive, useReloadingState } from "../api/live";
import type { Partition, Topic } from "../api/schema";
import { LossBanner, useLosses } from "../durability/losses";
import { ModeName } from "../durability/modes";
import { GroupTable } from "../groups/GroupsPage";
import { MessageBrowser } from "../messages/MessageBrowser";
import { SendMessage } from "../messages/SendMessage";
import { nodeLink } from "../nodes/parts";
import { ConfigTable } from "../ui/Configs";
import { DialogButton } from "../ui/dialog";
import { byteRate, bytes, count, rate } from "../ui/format";
import { Card, Figures, Page, Tabs } from "../ui/layout";
import { href } from "../ui/route";
import { Badge, known, Loaded, Notice, Warnings } from "../ui/status";
import { type Column, PAGE_ROWS, Pager, Table } from "../ui/Table";
import { DeleteTopic, GrowTopic, ProtectTopic } from "./dialogs";
import { LiteTopics } from "./LiteTopics";
import { TopicHealth } from "./TopicsPage";

const TABS = { messages: "Messages", partitions: "Partitions", groups: "Consumer groups", configs: "Configuration" };
const LITE_TABS = { ...TABS, lite: "Lite topics" };

export function TopicPage({ name, tab = "messages" }: { name: string; tab?: string }) {
  const params = topicPath(name);
  const [skip, setSkip] = useReloadingState(0);
  const live = useLive(
    () => call(api.GET("/api/v1/topics/{topic}", { params: { ...params, query: { skip, limit: PAGE_ROWS } } })),
    [name],
    ({ topic }) => intervalFor(topic.partitions / 10),
  );
  const losses = useLosses().data;
  const topic = live.data?.topic;
  return (
    <Page
      title={name}
      parent={{ label: "Topics", href: href(["topics"]) }}
      actions={
        topic && (
          <>
            {!topic.protected && (
              <DialogButton class="danger" dialog={<DeleteTopic topic={topic} />}>
                Delete
              </DialogButton>
            )}
            <DialogButton dialog={<ProtectTopic topic={topic} />}>
              {topic.protected ? "Remove protection" : "Protect"}
            </DialogButton>
            {!topic.mirror && (
              <>
                <DialogButton dialog={<GrowTopic topic={topic} />}>Add partitions</DialogButton>
                <DialogButton class="primary" dialog={<SendMessage topic={topic} />}>
                  Send message
                </DialogButton>
              </>
            )}
          </>
        )
      }
    >
      <Loaded live={live}>
        {({ topic, partitions, warnings }) => (
          <>
            <Warnings of={warnings} />
            <LossBanner losses={losses} topic={name} />
            {topic.mirror && (
              <Notice tone="info">
                This topic is a mirror of{" "}
                <a href={href(["links", topic.mirror.link, name])}>link {topic.mirror.link}</a>.{" "}
                {topic.mirror.promoting ? "Its promotion has begun." : "It rejects producers until it is promoted."}
              </Notice>
            )}
            <TopicFigures topic={topic} />
            <Tabs tabs={topic.lite ? LITE_TABS : TABS} current={tab} href={(tab) => href(["topics", name, tab])} />
            {tab === "messages" && <MessageBrowser topic={topic} />}
            {tab === "partitions" && (
              <Card>
                <Table
                  label="Partitions"
                  columns={partitionColumns(topic)}
                  rows={partitions}
                  rowKey={(row) => row.partition}
                  empty={null}
                />
                <Pager skip={skip} total={topic.partitions} onChange={setSkip} />
              </Card>
            )}
            {tab === "lite" && <LiteTopics topic={name} />}
            {tab === "groups" && <GroupTable topic={name} />}
            {tab === "configs" && (
              <ConfigTable
                own="topic"
                load={() => call(api.GET("/api/v1/topics/{topic}/configs", { params }))}
                alter={(body) => call(api.PATCH("/api/v1/topics/{topic}/configs", { params, body }))}
              />
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function TopicFigures({ topic }: { topic: Topic }) {
  const traffic = (records: number, size: number) => (
    <>
      {rate(records)} <small>{byteRate(size)}</small>
    </>
  );
  return (
    <Figures
      of={[
        [
          "Durability",
          <a href={href(["durability", topic.name])}>
            <ModeName durability={topic.durability} />
          </a>,
        ],
        [
          "Partitions",
          <>
            {count(topic.partitions)} <TopicHealth topic={topic} />{" "}
            {topic.restricted && <Badge tone="warn">Restricted</Badge>}
          </>,
        ],
        ["Offsets", known(topic.retained_offsets, count)],
        ["Size", known(topic.retained_bytes, bytes)],
        topic.tiered && ["Tiered", known(topic.tiered_bytes, bytes)],
        ["Produced", known(topic.rates, (rates) => traffic(rates.records_in_per_second, rates.bytes_in_per_second))],
        ["Consumed", known(topic.rates, (rates) => traffic(rates.records_out_per_second, rates.bytes_out_per_second))],
      ]}
    />
  );
}

const access = (value: string) => (value === "read-write" ? value : <Badge tone="warn">{value}</Badge>);

const ACCESS_COLUMNS: Column<Partition>[] = [
  { title: "Kafka access", cell: (row) => access(row.kafka_access) },
  { title: "RocketMQ access", cell: (row) => access(row.rocketmq_access) },
];

const TIER_COLUMNS: Column<Partition>[] = [
  { title: "First local offset", kind: "number", cell: (row) => known(row.local_start_offset, count) },
  { title: "Local", kind: "number", cell: (row) => known(row.local_bytes, bytes) },
  { title: "Tiered", kind: "number", cell: (row) => known(row.tiered_bytes, bytes) },
];

const partitionColumns = ({ name, restricted, tiered }: Topic): Column<Partition>[] => [
  {
    title: "Partition",
    cell: ({ partition }) => <a href={href(["topics", name, "messages"], { partition })}>Partition {partition}</a>,
  },
  { title: "Broker group", cell: (row) => row.broker_group },
  ...(restricted ? ACCESS_COLUMNS : []),
  { title: "Leader", cell: (row) => (row.leader == null ? <Badge tone="bad">Offline</Badge> : nodeLink(row.leader)) },
  {
    title: "Replicas",
    kind: "fill",
    cell: (row) => (
      <span class="row">
        {row.replicas
          .toSorted((a, b) => a - b)
          .map((node) =>
            row.in_sync_replicas.includes(node) ? (
              <Badge>Node {node}</Badge>
            ) : (
              <Badge tone="warn">Node {node} not in sync</Badge>
            ),
          )}
      </span>
    ),
  },
  { title: "Leader epoch", kind: "number", cell: (row) => row.leader_epoch },
  { title: "First offset", kind: "number", cell: (row) => known(row.log_start_offset, count) },
  { title: "High watermark", kind: "number", cell: (row) => known(row.high_watermark, count) },
  { title: "Size", kind: "number", cell: (row) => known(row.retained_bytes, bytes) },
  ...(tiered ? TIER_COLUMNS : []),
];
