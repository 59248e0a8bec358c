// The dialogs that create, grow, protect and delete a topic.

import { api, call, topicPath } from "../api/client";
import type { Topic } from "../api/schema";
import { type Fields, FormDialog } from "../ui/dialog";
import { Input, optionalNumber, pairs, Select, TextArea } from "../ui/fields";
import { bytes, plural } from "../ui/format";
import { href, navigate } from "../ui/route";

const MODES = {
  "": "Cluster default",
  "sync/sync": "sync/sync: on the disks of a quorum",
  "sync/async": "sync/async: in the memory of a quorum",
  "async/sync": "async/sync: on the leader's disk",
  "async/async": "async/async: in the leader's memory",
};

const MESSAGE_TYPES = {
  "": "Cluster default",
  NORMAL: "Normal",
  FIFO: "FIFO",
  DELAY: "Delayed",
  TRANSACTION: "Transactional",
  MIXED: "Mixed",
  PRIORITY: "Priority",
  LITE: "Lite topics",
};

export function CreateTopic() {
  async function submit(fields: Fields) {
    const configs = Object.fromEntries(pairs(fields("configs")));
    if (fields("type")) configs["message.type"] = fields("type");
    const body = {
      name: fields("name").trim(),
      partitions: optionalNumber(fields("partitions")),
      durability: fields("durability") || undefined,
      configs,
    };
    const { name } = await call(api.POST("/api/v1/topics", { body }));
    navigate(href(["topics", name]));
    return `Created the topic ${name}`;
  }
  return (
    <FormDialog title="Create a topic" action="Create topic" onSubmit={submit}>
      <Input label="Name" name="name" required />
      <div class="field-row">
        <Input label="Partitions" name="partitions" type="number" min={1} placeholder="Cluster default" />
        <Select label="RocketMQ message type" name="type" options={MESSAGE_TYPES} />
      </div>
      <Select
        label="Durability"
        name="durability"
        options={MODES}
        hint="Where a record is when it is acknowledged. It can be changed later."
      />
      <TextArea
        label="Configs"
        name="configs"
        rows={3}
        placeholder="retention.ms=7d"
        hint="Optional. One name=value per line."
      />
    </FormDialog>
  );
}

export function GrowTopic({ topic }: { topic: Topic }) {
  async function submit(fields: Fields) {
    const body = { partitions: Number(fields("partitions")) };
    await call(api.POST("/api/v1/topics/{topic}/partitions", { params: topicPath(topic.name), body }));
    return `The topic ${topic.name} now has ${plural(body.partitions, "partition")}`;
  }
  return (
    <FormDialog title={`Add partitions to ${topic.name}`} action="Add partitions" onSubmit={submit}>
      <p>
        The topic has {plural(topic.partitions, "partition")}. Partitions cannot be removed. Keys will map to other
        partitions, so the order of a key's old and new records is not kept.
      </p>
      <Input
        label="New total"
        name="partitions"
        type="number"
        min={topic.partitions + 1}
        defaultValue={String(topic.partitions + 1)}
        required
      />
    </FormDialog>
  );
}

export function ProtectTopic({ topic }: { topic: Topic }) {
  async function submit() {
    // Deleting the config would leave a cluster default in force.
    const body = { set: { "duolog.deletion.protection": String(!topic.protected) } };
    await call(api.PATCH("/api/v1/topics/{topic}/configs", { params: topicPath(topic.name), body }));
    return `The topic ${topic.name} is ${topic.protected ? "no longer" : "now"} protected`;
  }
  const [title, action] = topic.protected
    ? [`Remove the protection of ${topic.name}?`, "Remove protection"]
    : [`Protect ${topic.name}?`, "Protect topic"];
  return (
    <FormDialog title={title} action={action} onSubmit={submit}>
      <p>No client can delete a protected topic. Its records still expire, and can still be deleted.</p>
    </FormDialog>
  );
}

export function DeleteTopic({ topic }: { topic: Topic }) {
  async function submit(fields: Fields) {
    if (fields("name") !== topic.name) throw new Error(`Type ${topic.name} to confirm.`);
    await call(api.DELETE("/api/v1/topics/{topic}", { params: topicPath(topic.name) }));
    navigate(href(["topics"]));
    return `Deleted the topic ${topic.name}`;
  }
  return (
    <FormDialog title={`Delete ${topic.name}?`} action="Delete topic" isDestructive onSubmit={submit}>
      <p>
        This deletes all records{topic.retained_bytes != null && ` (${bytes(topic.retained_bytes)})`} in{" "}
        {plural(topic.partitions, "partition")}. It cannot be undone.
      </p>
      <Input label="Type the topic's name to confirm" name="name" required />
    </FormDialog>
  );
}
