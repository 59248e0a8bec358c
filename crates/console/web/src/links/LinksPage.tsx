import { api, call } from "../api/client";
import { useLive } from "../api/live";
import type { LinkStatus, MirrorState } from "../api/schema";
import { capitalize, count, plural } from "../ui/format";
import { Card, Page } from "../ui/layout";
import { href } from "../ui/route";
import { Badge, Empty, Loaded, type Tone } from "../ui/status";
import { type Column, numberColumn, Table } from "../ui/Table";

const TONES: Record<MirrorState, Tone> = {
  promoted: "neutral",
  copying: "ok",
  starting: "info",
  promoting: "info",
  paused: "warn",
  failing: "bad",
  stopped: "bad",
  missing: "bad",
};

export const StateBadge = ({ state }: { state: MirrorState }) => <Badge tone={TONES[state]}>{capitalize(state)}</Badge>;

const COLUMNS: Column<LinkStatus>[] = [
  {
    title: "Link",
    sort: ({ link }) => link.name,
    cell: ({ link }) => <a href={href(["links", link.name])}>{link.name}</a>,
  },
  { title: "Source", kind: "fill", cell: ({ link }) => link.bootstrap.join(", ") },
  {
    title: "State",
    cell: ({ state, problems }) => (
      <>
        <StateBadge state={state} />{" "}
        {problems.length > 0 && <Badge tone="warn">{plural(problems.length, "problem")}</Badge>}
      </>
    ),
  },
  numberColumn("Mirror topics", (row) => row.mirror_topics, count),
  numberColumn("Promoted", (row) => row.promoted_topics, count),
  numberColumn("Lag", (row) => row.lag, count),
];

const NO_LINKS = (
  <Empty icon="links" title="This cluster has no links">
    To assess a source, run <code>duolog link create old --source kafka-1:9092 --dry-run</code>
  </Empty>
);

export function LinksPage() {
  const live = useLive(() => call(api.GET("/api/v1/links")), []);
  return (
    <Page title="Links" summary="A link copies the topics of a Kafka or Duolog cluster with the same offsets.">
      <Loaded live={live}>
        {({ links }) => (
          <Card>
            <Table label="Links" columns={COLUMNS} rows={links} rowKey={(row) => row.link.name} empty={NO_LINKS} />
          </Card>
        )}
      </Loaded>
    </Page>
  );
}
