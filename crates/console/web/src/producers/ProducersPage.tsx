import { useState } from "preact/hooks";
import { api, call } from "../api/client";
import { intervalFor, useLive } from "../api/live";
import type { Producer, RocketmqClient } from "../api/schema";
import { Card, Page } from "../ui/layout";
import { href } from "../ui/route";
import { Empty, Loaded, NONE, Warnings } from "../ui/status";
import { type Column, Filter, Table } from "../ui/Table";

export const software = ({ language, version, protocol }: RocketmqClient) =>
  `${`${language} ${version}`.trim()}, ${protocol === "grpc" ? "gRPC" : "remoting"}`;

const topicLink = (topic: string) => (
  <div>
    <a href={href(["topics", topic])}>{topic}</a>
  </div>
);

const COLUMNS: Column<Producer>[] = [
  { title: "Client", sort: (row) => row.client_id, cell: (row) => row.client_id },
  { title: "Software", sort: (row) => software(row.client), cell: (row) => software(row.client) },
  { title: "Host", sort: (row) => row.host, cell: (row) => row.host },
  { title: "Producer group", sort: (row) => row.group ?? "", cell: (row) => row.group ?? NONE },
  { title: "Topics", kind: "wrap", cell: (row) => (row.topics.length > 0 ? row.topics.map(topicLink) : NONE) },
  { title: "Connected to", cell: (row) => row.client.nodes.map((node) => `Node ${node}`).join(", ") },
];

const text = (row: Producer) => [row.client_id, software(row.client), row.host, row.group, ...row.topics].join(" ");

export function ProducersPage() {
  const live = useLive(
    () => call(api.GET("/api/v1/producers")),
    [],
    (list) => intervalFor(list.producers.length),
  );
  const [query, setQuery] = useState("");
  return (
    <Page
      title="Producers"
      summary="The connected RocketMQ producers. Classic ones report a group, and gRPC ones their topics."
    >
      <Loaded live={live}>
        {({ producers, warnings }) => (
          <>
            <Warnings of={warnings} />
            <Card tools={producers.length > 0 && <Filter label="Filter producers" value={query} onChange={setQuery} />}>
              <Table
                label="Producers"
                columns={COLUMNS}
                rows={producers}
                rowKey={text}
                filter={{ query, text }}
                empty={
                  <Empty icon="producers" title="No RocketMQ producer is connected">
                    A classic producer appears with its first heartbeat, within 30 seconds. Kafka producers do not
                    register.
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
