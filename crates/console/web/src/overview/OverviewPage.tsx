import "./overview.css";
import type { Live } from "../api/live";
import type { Cluster, HealthStatus } from "../api/schema";
import { plural, sentence } from "../ui/format";
import { Page } from "../ui/layout";
import { Loaded, Notice, type Tone } from "../ui/status";
import { ActivityCharts } from "./ActivityCharts";
import { ReplicaMap } from "./ReplicaMap";

export const HEALTH: Record<HealthStatus, { label: string; tone: Tone; meaning: string }> = {
  healthy: { label: "Healthy", tone: "ok", meaning: "Every broker group has a leader, and every replica is in sync." },
  degraded: { label: "Degraded", tone: "warn", meaning: "All partitions are served, but with less redundancy." },
  unavailable: { label: "Unavailable", tone: "bad", meaning: "Some requests cannot be served." },
};

function summary({ nodes, broker_groups }: Cluster): string {
  const partitions = broker_groups.reduce((sum, group) => sum + group.partitions, 0);
  const groups = plural(broker_groups.length, "broker group");
  return [plural(nodes.length, "node"), groups, plural(partitions, "partition")].join(" · ");
}

export function OverviewPage({ cluster }: { cluster: Live<Cluster> }) {
  return (
    <Page title="Overview" summary={cluster.data && summary(cluster.data)}>
      <Loaded live={cluster}>
        {(data) => (
          <>
            {!cluster.error && <Verdict health={data.health} />}
            <ReplicaMap cluster={data} />
            <ActivityCharts />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Verdict({ health }: { health: Cluster["health"] }) {
  const { label, tone, meaning } = HEALTH[health.status];
  return (
    <Notice tone={tone}>
      <p>
        <strong>{label}.</strong> {meaning}
      </p>
      {health.problems.map((problem) => (
        <p>{sentence(problem.message)}</p>
      ))}
    </Notice>
  );
}
