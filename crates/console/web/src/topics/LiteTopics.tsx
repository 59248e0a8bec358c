import { api, call, topicPath } from "../api/client";
import { useLive, useReloadingState } from "../api/live";
import type { LiteTopic } from "../api/schema";
import { count, dateTime } from "../ui/format";
import { Card } from "../ui/layout";
import { Empty, known, Loaded, Warnings } from "../ui/status";
import { type Column, Filter, PAGE_ROWS, Table } from "../ui/Table";

const COLUMNS: Column<LiteTopic>[] = [
  { title: "Lite topic", kind: "fill", cell: (row) => row.name },
  { title: "Last message", cell: (row) => dateTime(row.last_message_ms) },
  { title: "Partition", kind: "number", cell: (row) => row.partition },
  { title: "Messages", kind: "number", cell: (row) => count(row.end_offset - row.first_offset) },
  { title: "Subscribers", kind: "number", cell: (row) => count(row.subscribers) },
];
const LAG: Column<LiteTopic> = { title: "Lag", kind: "number", cell: (row) => known(row.lag, count) };

export function LiteTopics({ topic }: { topic: string }) {
  const [from, setFrom] = useReloadingState("");
  const [group, setGroup] = useReloadingState("");
  const params = { ...topicPath(topic), query: { from, limit: PAGE_ROWS, group: group || undefined } };
  const live = useLive(() => call(api.GET("/api/v1/topics/{topic}/lite-topics", { params })), [topic]);
  const next = live.data?.next;
  const tools = (
    <>
      <Filter label="Start at name" value={from} onChange={setFrom} />
      <Filter label="Lag of group" value={group} onChange={setGroup} />
      <button disabled={!next} onClick={() => setFrom(next!)}>
        Next
      </button>
    </>
  );
  return (
    <Card tools={tools}>
      <Loaded live={live}>
        {({ lite_topics, warnings }) => (
          <>
            <Warnings of={warnings} />
            <Table
              label="Lite topics"
              columns={group ? [...COLUMNS, LAG] : COLUMNS}
              rows={lite_topics}
              rowKey={(row) => `${row.name} ${row.partition}`}
              empty={<Empty title="No lite topics">The first message creates a lite topic.</Empty>}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}
