// The configs of a topic or a consumer group, or the defaults for topics.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useLive } from "../api/live";
import type { AlterConfigs, AlteredConfigs, Config, Configs } from "../api/schema";
import { DialogButton, type Fields, FormDialog } from "./dialog";
import { Checkbox, Input } from "./fields";
import { bytes, duration, sentence } from "./format";
import { Card } from "./layout";
import { Badge, Empty, Loaded, NONE, Notice } from "./status";
import { Filter, Table } from "./Table";

interface ConfigsProps {
  /** The source of a value that is set on this object. */
  own: Config["source"];
  load: () => Promise<Configs>;
  alter: (change: AlterConfigs) => Promise<AlteredConfigs>;
}

const hasEffect = (config: Config) => !config.description.startsWith("No effect");

/** A long number of milliseconds or bytes in a larger unit. */
function readable({ name, value }: Config): string | undefined {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 1000) return undefined;
  return name.endsWith(".ms") ? duration(number) : name.endsWith(".bytes") ? bytes(number) : undefined;
}

function unitsHint(name: string): string {
  const example = name.endsWith(".ms") ? "30s or 7d" : name.endsWith(".bytes") ? "10GiB" : undefined;
  return example ? ` The value may have a unit, such as ${example}.` : "";
}

interface ChangeConfigProps extends Pick<ConfigsProps, "alter"> {
  title: string;
  action: string;
  /** The text of the toast. */
  done: string;
  change: (fields: Fields) => AlterConfigs;
  children: ComponentChildren;
}

/** A change that weakens durability, deletes records or moves consumers shows its effects, and needs a second click. */
function ChangeConfig({ title, action, done, change, alter, children }: ChangeConfigProps) {
  const [shown, setShown] = useState<{ request: string; effects: string[] }>();
  async function submit(fields: Fields) {
    const request = change(fields);
    if (shown?.request !== JSON.stringify(request)) {
      const { effects } = await alter({ ...request, dry_run: true });
      if (effects.length > 0) {
        setShown({ request: JSON.stringify(request), effects });
        return null;
      }
    }
    await alter(request);
    return done;
  }
  return (
    <FormDialog
      title={title}
      action={shown ? `${action} anyway` : action}
      isDestructive={shown !== undefined}
      onSubmit={submit}
      onInput={() => setShown(undefined)}
    >
      {children}
      {shown?.effects.map((effect) => (
        <Notice tone="warn">{sentence(effect)}</Notice>
      ))}
    </FormDialog>
  );
}

export function ConfigTable({ own, load, alter }: ConfigsProps) {
  const live = useLive(load, [], 10_000);
  const [query, setQuery] = useState("");
  const [showsAll, setShowsAll] = useState(false);

  const edit = ({ name, value, description }: Config) => (
    <ChangeConfig
      title={`Edit ${name}`}
      action="Save"
      done={`Saved ${name}`}
      change={(fields) => ({ set: { [name]: fields("value").trim() } })}
      alter={alter}
    >
      <Input label="Value" name="value" class="mono" defaultValue={value} hint={description + unitsHint(name)} />
    </ChangeConfig>
  );
  const reset = ({ name, value }: Config) => (
    <ChangeConfig
      title={`Reset ${name}?`}
      action="Reset"
      done={`Reset ${name}`}
      change={() => ({ delete: [name] })}
      alter={alter}
    >
      <p>
        The default replaces the value <code>{value}</code> at once.
      </p>
    </ChangeConfig>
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
