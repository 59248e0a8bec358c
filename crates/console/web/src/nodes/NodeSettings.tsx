// A node's log level and its effective config.

import { useState } from "preact/hooks";
import { api, call } from "../api/client";
import { useLive } from "../api/live";
import type { LogLevel, NodeSetting } from "../api/schema";
import { DialogButton, type Fields, FormDialog } from "../ui/dialog";
import { Input, Select } from "../ui/fields";
import { duration } from "../ui/format";
import { Card } from "../ui/layout";
import { Empty, Loaded } from "../ui/status";
import { type Column, Filter, Table } from "../ui/Table";

const LEVELS = { debug: "Debug", info: "Info", warn: "Warn", error: "Error", default: "Default" };

export function LogLevelButton({ node }: { node: number }) {
  const params = { path: { node } };
  const { data, error } = useLive(() => call(api.GET("/api/v1/nodes/{node}/log-level", { params })), [node], 4000);
  if (!data || error) return null;
  return (
    <DialogButton dialog={<LogLevelDialog node={node} />}>
      Log level: {data.level}
      {data.remaining_ms != null && ` for ${duration(data.remaining_ms)}`}
    </DialogButton>
  );
}

function LogLevelDialog({ node }: { node: number }) {
  async function submit(fields: Fields) {
    const body = { level: fields("level") as LogLevel, duration_ms: Number(fields("minutes")) * 60_000 };
    await call(api.PATCH("/api/v1/nodes/{node}/log-level", { params: { path: { node } }, body }));
    return `Changed the log level of node ${node}.`;
  }
  return (
    <FormDialog title={`Logging of node ${node}`} action="Change" onSubmit={submit}>
      <Select label="Level" name="level" options={LEVELS} hint="It does not affect the audit log." />
      <Input
        label="Minutes"
        name="minutes"
        type="number"
        min={1}
        max={1440}
        defaultValue="10"
        required
        hint="Then the default returns."
      />
    </FormDialog>
  );
}

const COLUMNS: Column<NodeSetting>[] = [
  { title: "Key", cell: (row) => <span class="mono">{row.key}</span>, sort: (row) => row.key },
  { title: "Value", kind: "wrap", cell: (row) => <span class="mono">{row.value}</span> },
  {
    title: "Source",
    cell: (row) => <span class={row.source === "default" ? "muted" : undefined}>{row.source}</span>,
    sort: (row) => row.source,
  },
];

export function NodeConfig({ node }: { node: number }) {
  const [query, setQuery] = useState("");
  const params = { path: { node } };
  const live = useLive(() => call(api.GET("/api/v1/nodes/{node}/config", { params })), [node], 30_000);
  return (
    <Loaded live={live}>
      {({ settings }) => (
        <Card
          title="Config"
          hint="As of the node's start. Secrets are hidden."
          tools={<Filter label="Filter keys" value={query} onChange={setQuery} />}
        >
          <Table
            label="Config"
            columns={COLUMNS}
            rows={settings}
            rowKey={(row) => row.key}
            filter={{ query, text: (row) => `${row.key} ${row.source}` }}
            pageRows={20}
            empty={<Empty title="No keys" />}
          />
        </Card>
      )}
    </Loaded>
  );
}
