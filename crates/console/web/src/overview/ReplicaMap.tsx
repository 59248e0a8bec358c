// The cluster as a picture: a column per node, a row per broker group, and a replica where they cross.

import { useRef } from "preact/hooks";
import type { BrokerGroup, Cluster, Node, Replica } from "../api/schema";
import { bytes, count, duration, plural } from "../ui/format";
import { Meter } from "../ui/layout";
import { Badge, known } from "../ui/status";

const MOVE_SHOWN_MS = 120_000;

export function ReplicaMap({ cluster }: { cluster: Cluster }) {
  return (
    <div class="card scroll">
      <table class="replica-map" aria-label="Nodes and broker groups">
        <thead>
          <tr>
            <td>
              <h2>Replicas</h2>
              <small>A broker group is one Raft log with many partitions.</small>
            </td>
            {cluster.nodes.map((node) => (
              <NodeHeading key={node.id} node={node} />
            ))}
          </tr>
        </thead>
        <tbody>
          {cluster.broker_groups.map((group) => (
            <GroupRow key={group.id} group={group} cluster={cluster} />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function NodeHeading({ node }: { node: Node }) {
  const { disk } = node;
  const unfit = Object.keys(node.unfit ?? {}).join(", ");
  const diskTone = disk && ({ writable: "neutral", nearly_full: "warn", full: "bad" } as const)[disk.state];
  const addresses = {
    Kafka: node.kafka_address,
    RocketMQ: node.rocketmq_address,
    "RocketMQ name server": node.remoting_address,
    HTTP: node.http_address,
  };
  const tooltip = Object.entries(addresses).flatMap(([name, address]) => (address ? `${name} ${address}` : []));
  return (
    <th scope="col" class={node.reachable ? undefined : "down"}>
      <div class="row">
        <strong>Node {node.id}</strong>
        {node.reachable ? <Badge tone="ok">Up</Badge> : <Badge tone="bad">Unreachable</Badge>}
        {node.drained && <Badge tone="info">Drained</Badge>}
        {node.guarded && <Badge tone="warn">Guarded</Badge>}
        {unfit && <Badge tone="warn">Unfit: {unfit}</Badge>}
        {disk && disk.state !== "writable" && <Badge tone={diskTone!}>Disk {disk.state.replace("_", " ")}</Badge>}
      </div>
      <small title={tooltip.join("\n")}>
        {node.kafka_address ?? node.address}
        {node.version && ` · v${node.version}`}
        {node.uptime_ms != null && ` · up ${duration(node.uptime_ms)}`}
      </small>
      <small class="disk">
        Disk
        {known(disk, ({ free_bytes, total_bytes }) => (
          <>
            <Meter share={1 - free_bytes / total_bytes} tone={diskTone!} /> {bytes(free_bytes)} free
          </>
        ))}
      </small>
    </th>
  );
}

function GroupRow({ group, cluster }: { group: BrokerGroup; cluster: Cluster }) {
  const seen = useRef<{ leader?: number; from?: number; atMs: number }>({ atMs: 0 });
  if (group.leader != null && group.leader !== seen.current.leader) {
    seen.current = { leader: group.leader, from: seen.current.leader, atMs: cluster.now_ms };
  }
  const { from, atMs } = seen.current;
  const age = cluster.now_ms - atMs;
  const move = from !== undefined && age < MOVE_SHOWN_MS ? `from node ${from}, ${duration(age)} ago` : undefined;
  return (
    <tr>
      <th scope="row">
        <div class="row">
          <strong>Group {group.id}</strong>
          {group.status === "unavailable" && (
            <Badge tone="bad">{group.leader == null ? "No leader" : "Read-only"}</Badge>
          )}
        </div>
        <small>
          {group.id === 0 ? "Catalog" : plural(group.partitions, "partition")} · term {count(group.term)}
        </small>
      </th>
      {cluster.nodes.map((node) => {
        const replica = group.replicas.find((replica) => replica.node_id === node.id);
        return (
          <td key={node.id} class={node.reachable ? undefined : "down"}>
            {replica && <ReplicaCell replica={replica} isLeader={group.leader === node.id} move={move} />}
          </td>
        );
      })}
    </tr>
  );
}

function ReplicaCell({ replica, isLeader, move }: { replica: Replica; isLeader: boolean; move?: string }) {
  const { lag_entries: lag, last_index: last } = replica;
  if (!replica.reachable) return <div class="replica unreachable">Unreachable</div>;
  const title = `Log index: last ${last ?? "none"}, flushed ${replica.flushed_index ?? "none"}, applied ${replica.applied_index ?? "none"}`;
  if (isLeader) {
    return (
      <div class="replica leader" title={title}>
        <strong>Leader</strong> <span>{move ?? `index ${count(last ?? 0)}`}</span>
      </div>
    );
  }
  const isBehind = replica.in_sync === false;
  const behind = lag ? `${count(lag)} behind` : "not in sync";
  return (
    <div class={isBehind || replica.guarded ? "replica behind" : "replica"} title={title}>
      <strong>{replica.guarded ? "Guarded" : replica.voter ? "Follower" : "Learner"}</strong>{" "}
      {isBehind && !!lag && <Meter share={(last ?? 0) / ((last ?? 0) + lag)} tone="warn" />}
      <span>{replica.in_sync == null ? "lag unknown" : isBehind ? behind : "in sync"}</span>
    </div>
  );
}
