// The dialogs that inspect and resolve transactions.

import { api, call, segment } from "../api/client";
import { useLive } from "../api/live";
import type { HalfMessage } from "../api/schema";
import { preview } from "../messages/payload";
import { PayloadView } from "../messages/PayloadView";
import { closeDialogs, Dialog, DialogButton, FormDialog } from "../ui/dialog";
import { dateTime, timestamp } from "../ui/format";
import { Properties } from "../ui/layout";
import { Badge, known, Loaded } from "../ui/status";

/** A producer that works answers the first check. */
const CHECKS_STUCK = 3;

const idPath = (id: string) => ({ params: { path: { id: segment(id) } } });

export function HalfMessageStatus({ message }: { message: HalfMessage }) {
  if (message.state === "parked") return <Badge tone="bad">Parked</Badge>;
  if (message.state === "rolled_back") return <Badge>Rolled back</Badge>;
  return (message.checks ?? 0) >= CHECKS_STUCK ? <Badge tone="warn">Stuck</Badge> : <Badge tone="info">Open</Badge>;
}

export function AbortTransaction({ id }: { id: string }) {
  const submit = () => call(api.POST("/api/v1/transactions/kafka/{id}/abort", idPath(id))).then(() => `Aborted ${id}`);
  return (
    <FormDialog title={`Abort ${id}?`} action="Abort transaction" isDestructive onSubmit={submit}>
      <p>
        Consumers with <code>read_committed</code> will skip its records. Its producer is fenced and must be restarted.
        This cannot be undone.
      </p>
    </FormDialog>
  );
}

function Resolve({ message, commits }: { message: HalfMessage; commits: boolean }) {
  const action = commits ? "Commit" : "Roll back";
  async function submit() {
    const request = idPath(message.id);
    await call(
      api.POST(commits ? "/api/v1/transactions/half/{id}/commit" : "/api/v1/transactions/half/{id}/rollback", request),
    );
    closeDialogs();
    return `${commits ? "Committed" : "Rolled back"} the message`;
  }
  return (
    <FormDialog title={`${action} this half message?`} action={action} isDestructive={!commits} onSubmit={submit}>
      <p>
        The consumers of {message.topic} will {commits ? "receive" : "never receive"}{" "}
        <code>{message.prepare_id ?? message.message_id}</code>.
      </p>
      <p>
        Check the outcome of the producer's local transaction first. The decision is final, and the producer cannot
        change it.
      </p>
    </FormDialog>
  );
}

function Resume({ message }: { message: HalfMessage }) {
  async function submit() {
    await call(api.POST("/api/v1/transactions/half/{id}/resume", idPath(message.id)));
    closeDialogs();
    return "Resumed the checks of the message";
  }
  return (
    <FormDialog title="Check the message again?" action="Resume checks" onSubmit={submit}>
      <p>A running producer is asked for the outcome. Without one, the message is parked again after its checks.</p>
    </FormDialog>
  );
}

export function ResolveButtons({ message, size = "" }: { message: HalfMessage; size?: string }) {
  if (message.state !== "open" && message.state !== "parked") return null;
  return (
    <>
      {message.state === "parked" && (
        <DialogButton class={size} dialog={<Resume message={message} />}>
          Resume
        </DialogButton>
      )}
      <DialogButton class={size} dialog={<Resolve message={message} commits />}>
        Commit
      </DialogButton>
      <DialogButton class={`${size} danger`} dialog={<Resolve message={message} commits={false} />}>
        Roll back
      </DialogButton>
    </>
  );
}

export function HalfMessageDrawer({ id }: { id: string }) {
  const live = useLive(() => call(api.GET("/api/v1/transactions/half/{id}", idPath(id))), [id], null);
  return (
    <Dialog title="Half message" shape="drawer">
      <div class="dialog-body">
        <Loaded live={live}>
          {(message) => (
            <>
              <Properties
                of={[
                  ["State", <HalfMessageStatus message={message} />],
                  ["Stored in", `${message.topic}, partition ${message.partition}`],
                  [
                    message.prepare_id ? "Prepare id" : "Message id",
                    <span class="mono">{preview(message.prepare_id ?? message.message_id)}</span>,
                  ],
                  ["Transaction id", <span class="mono">{message.id}</span>],
                  ["Created", known(message.born_ms, timestamp)],
                  message.born_host && ["Producer", preview(message.born_host)],
                  message.checks != null && ["Checks", message.checks],
                  message.kept_until_ms != null && ["Kept until", dateTime(message.kept_until_ms)],
                  message.key != null && ["Key", preview(message.key)],
                  message.keys.length > 0 && ["Keys", preview(message.keys.join(", "))],
                  message.tag && ["Tag", preview(message.tag)],
                ]}
              />
              <PayloadView value={message.value} size={message.value_bytes} />
              {Object.keys(message.properties).length > 0 && (
                <section class="section">
                  <h3>Properties</h3>
                  <Properties
                    of={Object.entries(message.properties).map(([name, value]) => [preview(name), preview(value)])}
                  />
                </section>
              )}
            </>
          )}
        </Loaded>
      </div>
      <footer>{live.data && <ResolveButtons message={live.data} />}</footer>
    </Dialog>
  );
}
