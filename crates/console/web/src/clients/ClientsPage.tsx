import { api, call } from "../api/client";
import { useLive, useReloadingState } from "../api/live";
import type { ClientLoad, ClientOrder, MemoryPool } from "../api/schema";
import { byteRate, bytes, count, rate } from "../ui/format";
import { Card, Meter, Page, Segmented } from "../ui/layout";
import { Empty, Loaded, NONE, Warnings } from "../ui/status";
import { type Column, numberColumn, Table } from "../ui/Table";

const ORDERS: ClientOrder[] = ["memory", "traffic", "requests", "connections"];
const PROTOCOLS = { kafka: "Kafka", grpc: "gRPC", remoting: "remoting", http: "HTTP" };

const memory = (row: ClientLoad) => Object.values(row.reserved_bytes).reduce((sum, value) => sum + value, 0);

const CLIENT_COLUMNS: Column<ClientLoad>[] = [
  { title: "Client", kind: "wrap", cell: (row) => row.client_id ?? NONE },
  { title: "User", cell: (row) => row.user },
  { title: "Host", cell: (row) => row.host },
  { title: "Connected to", cell: (row) => `Node ${row.node_id}, ${PROTOCOLS[row.protocol]}` },
  numberColumn("Connections", (row) => row.connections, count),
  numberColumn("Memory", memory, bytes),
  numberColumn("Requests", (row) => row.requests_per_second, rate),
  numberColumn("In", (row) => row.received_bytes_per_second, byteRate),
  numberColumn("Out", (row) => row.sent_bytes_per_second, byteRate),
  numberColumn("Shortages", (row) => row.shortages, count),
];

const share = (row: MemoryPool) => row.reserved_bytes / row.limit_bytes;
const meter = (row: MemoryPool) => <Meter share={share(row)} tone={row.waiting > 0 ? "warn" : "neutral"} />;

const POOL_COLUMNS: Column<MemoryPool>[] = [
  { title: "Node", sort: (row) => row.node_id, cell: (row) => `Node ${row.node_id}` },
  { title: "Pool", sort: (row) => row.name, cell: (row) => row.name },
  { title: "Use", sort: share, cell: meter },
  numberColumn("Reserved", (row) => row.reserved_bytes, bytes),
  numberColumn("Size", (row) => row.limit_bytes, bytes),
  numberColumn("Waiting", (row) => row.waiting, count),
  numberColumn("Shortages", (row) => row.shortages, count),
];

export function ClientsPage() {
  const [sort, setSort] = useReloadingState<ClientOrder>("memory");
  const live = useLive(() => call(api.GET("/api/v1/clients", { params: { query: { sort } } })), []);
  return (
    <Page title="Clients" summary="The heaviest clients of all protocols, and the memory that they share.">
      <Loaded live={live}>
        {(list) => (
          <>
            <Warnings of={list.warnings} />
            <Card
              title="Heaviest clients"
              hint={`${list.truncated ? `The first ${list.clients.length}` : "All"}, ranked by ${list.sort}.`}
              tools={<Segmented label="Rank by" options={ORDERS} value={sort} onChange={setSort} />}
            >
              <Table
                label="Clients"
                columns={CLIENT_COLUMNS}
                rows={list.clients}
                rowKey={(row) => JSON.stringify([row.node_id, row.user, row.host, row.protocol, row.client_id])}
                empty={<Empty icon="clients" title="No client is connected" />}
              />
            </Card>
            <Card title="Memory pools" hint="A shortage is a request that waited for memory or was rejected.">
              <Table
                label="Pools"
                columns={POOL_COLUMNS}
                rows={list.pools}
                rowKey={(row) => `${row.node_id} ${row.name}`}
                empty={<Empty title="No node has responded" />}
              />
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
