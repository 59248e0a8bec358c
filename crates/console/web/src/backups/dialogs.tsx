import { api, call } from "../api/client";
import { type Fields, FormDialog } from "../ui/dialog";
import { Checkbox, Input } from "../ui/fields";

export function CreateBackup() {
  async function start() {
    await call(api.POST("/api/v1/backups", { body: {} }));
    return "Started a backup.";
  }
  return (
    <FormDialog title="Back up the cluster" action="Start" onSubmit={start}>
      <p>The backup uploads what the previous one lacks. It holds all topics and offsets as of one instant.</p>
    </FormDialog>
  );
}

export function VerifyBackup({ id }: { id: string }) {
  async function start() {
    await call(api.POST("/api/v1/backups/{id}/verify", { params: { path: { id } } }));
    return "Started the verification.";
  }
  return (
    <FormDialog title={`Verify backup ${id}`} action="Start" onSubmit={start}>
      <p>A node downloads the whole backup with its tiered objects, and checks each object.</p>
    </FormDialog>
  );
}

export function RestoreTopic({ id }: { id: string }) {
  async function start(fields: Fields) {
    const body = {
      topic: fields("topic").trim(),
      new_name: fields("new_name").trim(),
      with_commits: fields("with_commits") !== "",
      accept_loss: fields("accept_loss") !== "",
    };
    await call(api.POST("/api/v1/backups/{id}/restore", { params: { path: { id } }, body }));
    return `Started to restore ${body.topic}.`;
  }
  return (
    <FormDialog title={`Restore a topic of backup ${id}`} action="Start" onSubmit={start}>
      <Input label="Topic" name="topic" required hint="Its name in the backup." />
      <Input label="New name" name="new_name" required hint="The restore creates this topic. Offsets are kept." />
      <Checkbox label="Restore the committed offsets of groups without members" name="with_commits" />
      <Checkbox label="Accept loss: restore what exists, and list the missing offsets" name="accept_loss" />
    </FormDialog>
  );
}

export function DeleteBackup({ id }: { id: string }) {
  async function remove() {
    await call(api.DELETE("/api/v1/backups/{id}", { params: { path: { id } } }));
    return `Deleted backup ${id}.`;
  }
  return (
    <FormDialog title={`Delete backup ${id}`} action="Delete backup" isDestructive onSubmit={remove}>
      <p>This cannot be undone. All other backups stay complete.</p>
    </FormDialog>
  );
}
