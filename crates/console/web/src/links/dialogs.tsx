import { api, call, linkPath } from "../api/client";
import type { LinkStatus, LinkView } from "../api/schema";
import { type Fields, FormDialog } from "../ui/dialog";
import { Checkbox } from "../ui/fields";
import { plural, sentence } from "../ui/format";
import { href, navigate } from "../ui/route";

export function PauseLink({ link: { name, paused } }: { link: LinkView }) {
  const action = paused ? "Resume" : "Pause";
  async function change() {
    await call(api.PATCH("/api/v1/links/{name}", { params: linkPath(name), body: { paused: !paused } }));
    return `${action}d link ${name}.`;
  }
  return (
    <FormDialog title={`${action} link ${name}`} action={action} onSubmit={change}>
      <p>
        {paused
          ? "Each partition continues at its end."
          : "The mirror topics stay readable. A partition stops if the source deletes records that are not copied yet."}
      </p>
    </FormDialog>
  );
}

export function PromoteTopic({ link, topic }: { link: string; topic: string }) {
  async function promote(fields: Fields) {
    const body = { topics: [topic], accept_loss: fields("accept_loss") !== "" };
    const { topics } = await call(api.POST("/api/v1/links/{name}/promote", { params: linkPath(link), body }));
    const { error, notes } = topics[0]!;
    if (error) throw new Error(error);
    return [`Promoted ${topic}.`, ...notes.map(sentence)].join(" ");
  }
  return (
    <FormDialog title={`Promote ${topic}`} action="Promote topic" isDestructive onSubmit={promote}>
      <p>
        Stop the topic's producers and consumers at the source first. The link copies the last records and group
        offsets. The topic then accepts producers, and is no longer copied. This cannot be undone.
      </p>
      <Checkbox label="Accept loss: fail over at once, and lose what is not copied yet" name="accept_loss" />
    </FormDialog>
  );
}

export function DeleteLink({ status: { link, mirror_topics: mirrors } }: { status: LinkStatus }) {
  async function remove(fields: Fields) {
    const query = { delete_topics: fields("delete_topics") !== "" };
    await call(api.DELETE("/api/v1/links/{name}", { params: { ...linkPath(link.name), query } }));
    navigate(href(["links"]));
    return `Deleted link ${link.name}.`;
  }
  return (
    <FormDialog title={`Delete link ${link.name}`} action="Delete link" isDestructive onSubmit={remove}>
      <p>Promoted topics stay. Late writes at the source are no longer detected.</p>
      {mirrors > 0 && (
        <Checkbox label={`Also delete ${plural(mirrors, "mirror topic")} with all records`} name="delete_topics" />
      )}
    </FormDialog>
  );
}
