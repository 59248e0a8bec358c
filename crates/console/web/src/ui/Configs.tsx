// The configs of a topic or a consumer group, or the defaults for topics.

import { useState } from "preact/hooks";
import { useLive } from "../api/live";
import type { AlterConfigs, Config, Configs } from "../api/schema";
import { DialogButton, FormDialog } from "./dialog";
import { Checkbox, Input } from "./fields";
import { bytes, duration } from "./format";
import { Card } from "./layout";
import { Badge, Empty, Loaded, NONE } from "./status";
import { Filter, Table } from "./Table";

interface ConfigsProps {
  /** The source of a value that is set on this object. */
  own: Config["source"];
  load: () => Promise<Configs>;
  alter: (change: AlterConfigs) => Promise<unknown>;
}

const hasEffect = (config: Config) => !config.description.startsWith("No effect");

/** A long number of milliseconds or bytes in a larger unit. */
function readable({ name, value }: Config): string | undefined {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 1000) return undefined;
  return name.endsWith(".ms") ? duration(number) : name.endsWith(".bytes") ? bytes(number) : undefined;
}

export function ConfigTable({ own, load, alter }: ConfigsProps) {
  const live = useLive(load, [], 10_000);
  const [query, setQuery] = useState("");
  const [showsAll, setShowsAll] = useState(false);

  const edit = ({ name, value, description }: Config) => (
    <FormDialog
      title={`Edit ${name}`}
      action="Save"
      onSubmit={(fields) => alter({ set: { [name]: fields("value").trim() } }).then(() => `Saved ${name}`)}
    >
      <Input label="Value" name="value" class="mono" defaultValue={value} hint={description} />
    </FormDialog>
  );
  const reset = ({ name, value }: Config) => (
    <FormDialog
      title={`Reset ${name}?`}
      action="Reset"
      onSubmit={() => alter({ delete: [name] }).then(() => `Reset ${name}`)}
    >
      <p>
        The default replaces the value <code>{value}</code> at once.
      </p>
    </FormDialog>
  );

  return (
    <Loaded live={live}>
      {({ configs }) => (
        <Card
          tools={
            <>
              <Filter label="Filter configs" value={query} onChange={setQuery} />
              {!configs.every(hasEffect) && (
                <Checkbox
                  label="Show Kafka configs without effect"
                  checked={showsAll}
                  onChange={() => setShowsAll(!showsAll)}
                />
              )}
            </>
          }
        >
          <Table
            label="Configs"
            rows={configs
              .filter((config) => showsAll || hasEffect(config) || config.source === own)
              .sort((a, b) => Number(b.source === own) - Number(a.source === own))}
            rowKey={(config) => config.name}
            filter={{ query, text: (config) => config.name }}
            empty={<Empty title="No configs" />}
            columns={[
              {
                title: "Config",
                kind: "wrap",
                cell: (config) => (
                  <>
                    <span class="mono">{config.name}</span>
                    <small>{config.description}</small>
                  </>
                ),
              },
              {
                title: "Value",
                cell: (config) => (
                  <>
                    <span class="mono cut" title={config.value}>
                      {config.value || NONE}
                    </span>
                    <small>{readable(config)}</small>
                  </>
                ),
              },
              {
                title: "Source",
                cell: ({ source }) =>
                  source === "default" ? <span class="muted">default</span> : <Badge tone="info">{source}</Badge>,
              },
              {
                title: "Actions",
                kind: "actions",
                cell: (config) => (
                  <>
                    {config.source === own && (
                      <DialogButton class="small quiet" label={`Reset ${config.name}`} dialog={reset(config)}>
                        Reset
                      </DialogButton>
                    )}
                    <DialogButton class="small" label={`Edit ${config.name}`} dialog={edit(config)}>
                      Edit
                    </DialogButton>
                  </>
                ),
              },
            ]}
          />
        </Card>
      )}
    </Loaded>
  );
}
