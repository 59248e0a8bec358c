// How a durability mode and its guarantees are shown.

import "./durability.css";
import type { DurabilityMode, Guarantee, Survival, TopicDurability } from "../api/schema";
import { capitalize } from "../ui/format";
import { Icon } from "../ui/Icon";
import { UNKNOWN } from "../ui/status";

export const FAILURES: { key: keyof Survival; label: string; short: string }[] = [
  { key: "kill_of_minority", label: "A minority of nodes crashes", short: "Crash" },
  { key: "power_loss_of_one_machine", label: "One machine loses power", short: "One machine off" },
  { key: "power_loss_of_all_machines", label: "All machines lose power", short: "All machines off" },
];

/** The colour token of a mode such as `sync/async`. */
export const modeColour = (durability: string) => `--mode-${durability.replace("/", "-")}`;

export function ModeName({ durability }: { durability: string }) {
  return (
    <span class="mode-name" style={{ "--colour": `var(${modeColour(durability)})` }} title="replication/flush">
      {durability}
    </span>
  );
}

/** The guarantee of a topic's mode. Without its leaders, nobody can say that it holds. */
export function TopicOutcome(props: { topic: TopicDurability; failure: keyof Survival; isShort?: boolean }) {
  const guarantee = props.topic.survives[props.failure];
  return guarantee.kept && props.topic.partitions_unknown > 0 ? (
    UNKNOWN
  ) : (
    <Outcome of={guarantee} isShort={props.isShort} />
  );
}

export function Outcome({ of, isShort }: { of: Guarantee; isShort?: boolean }) {
  return (
    <span class={of.kept ? "outcome kept" : "outcome"} title={isShort ? capitalize(of.text) : undefined}>
      <Icon name={of.kept ? "check" : "warning"} />
      {isShort && !of.kept ? "At risk" : capitalize(of.text)}
    </span>
  );
}

/** The replicas that are sure to have a record when it is acknowledged: how many in memory, and how many on disk. */
const COPIES: Record<string, [memory: number, disk: number]> = {
  committed: [2, 2],
  received: [2, 0],
  flushed: [1, 1],
  appended: [1, 0],
};

/** A picture of three replicas, with the copies of a record at its acknowledgement. */
export function AckDiagram({ mode }: { mode: DurabilityMode }) {
  const [memory, disk] = COPIES[mode.ack_point] ?? [0, 0];
  const cells = (label: string, copies: number) =>
    [0, 1, 2].map((replica) => <span class={replica < copies ? "copy present" : "copy"}>{label}</span>);
  return (
    <div class="ack-diagram" aria-hidden="true">
      <small>leader</small>
      <small>follower</small>
      <small>follower</small>
      {cells("memory", memory)}
      {cells("disk", disk)}
    </div>
  );
}
