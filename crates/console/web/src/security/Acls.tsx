import { useState } from "preact/hooks";
import { api, call } from "../api/client";
import { intervalFor, useLive } from "../api/live";
import type { Acl } from "../api/schema";
import { DialogButton, type Fields, FormDialog } from "../ui/dialog";
import { Checkbox, Input, Select } from "../ui/fields";
import { capitalize, plural } from "../ui/format";
import { Icon } from "../ui/Icon";
import { Card } from "../ui/layout";
import { route } from "../ui/route";
import { Badge, Empty, Loaded } from "../ui/status";
import { type Column, Filter, Table } from "../ui/Table";

/** The operations that mean something on each type of resource. */
const OPERATIONS: Record<string, string[]> = {
  topic: ["read", "write", "describe", "create", "delete", "alter", "describe-configs", "alter-configs", "all"],
  group: ["read", "describe", "delete", "describe-configs", "alter-configs", "all"],
  "transactional-id": ["write", "describe", "all"],
  cluster: ["describe", "alter", "create", "describe-configs", "alter-configs", "idempotent-write", "all"],
};

const words = (name: string) => name.replaceAll("-", " ");
const label = (name: string) => capitalize(words(name));

function resource({ resource_type, pattern, name }: Acl) {
  if (resource_type === "cluster") return "The cluster";
  if (pattern === "literal" && name === "*") return `Every ${words(resource_type)}`;
  return (
    <>
      {label(resource_type)}
      {pattern === "prefixed" && "s that start with"} <code>{name}</code>
    </>
  );
}

const COLUMNS: Column<Acl>[] = [
  { title: "Principal", sort: (acl) => acl.principal, cell: (acl) => <strong>{acl.principal}</strong> },
  {
    title: "Permission",
    sort: (acl) => acl.permission,
    cell: (acl) => <Badge tone={acl.permission === "allow" ? "ok" : "bad"}>{label(acl.permission)}</Badge>,
  },
  { title: "Operation", sort: (acl) => acl.operation, cell: (acl) => label(acl.operation) },
  { title: "Resource", kind: "fill", sort: (acl) => `${acl.resource_type} ${acl.name}`, cell: resource },
  { title: "From host", cell: (acl) => (acl.host === "*" ? <span class="muted">Any</span> : acl.host) },
  {
    title: "Actions",
    kind: "actions",
    cell: (acl) => (
      <DialogButton class="small danger" dialog={<DeleteAcl acl={acl} />}>
        Delete
      </DialogButton>
    ),
  },
];

export function Acls() {
  const live = useLive(
    () => call(api.GET("/api/v1/acls")),
    [],
    ({ acls }) => intervalFor(acls.length, 5000),
  );
  const [query, setQuery] = useState(route.value.query.get("filter") ?? "");
  return (
    <Loaded live={live}>
      {({ acls }) => (
        <Card
          tools={
            <>
              <Filter label="Filter ACLs" value={query} onChange={setQuery} />
              <DialogButton class="primary" dialog={<CreateAcls />}>
                <Icon name="plus" /> Create ACLs
              </DialogButton>
            </>
          }
        >
          <Table
            label="ACLs"
            columns={COLUMNS}
            rows={acls}
            rowKey={(acl) => JSON.stringify(acl)}
            filter={{ query, text: (acl) => Object.values(acl).join(" ") }}
            empty={
              <Empty icon="security" title="No ACLs">
                A normal user may do only what an ACL allows. A deny rule overrides every allow rule.
              </Empty>
            }
          />
        </Card>
      )}
    </Loaded>
  );
}

function CreateAcls() {
  const [type, setType] = useState("topic");
  const operations = OPERATIONS[type]!;
  async function submit(fields: Fields) {
    const user = fields("user").trim();
    const rule = {
      principal: /^group:/i.test(user) ? user.replace(/^group:/i, "Group:") : user.replace(/^(user:)?/i, "User:"),
      permission: fields("permission"),
      resource_type: type,
      pattern: fields("pattern") || "literal",
      name: type === "cluster" ? "kafka-cluster" : fields("name").trim(),
      host: fields("host").trim() || "*",
    };
    const acls = operations.filter((operation) => fields(operation)).map((operation) => ({ ...rule, operation }));
    if (acls.length === 0) throw new Error("Select at least one operation.");
    await call(api.POST("/api/v1/acls", { body: { acls } }));
    return `Created ${plural(acls.length, "ACL")}`;
  }
  const types = Object.fromEntries(Object.keys(OPERATIONS).map((type) => [type, label(type)]));
  return (
    <FormDialog title="Create ACLs" shape="wide" action="Create" onSubmit={submit}>
      <div class="field-row">
        <Input label="User" name="user" placeholder="A name, *, or Group:NAME" required />
        <Select label="Permission" name="permission" options={{ allow: "Allow", deny: "Deny" }} />
        <Input label="From host" name="host" placeholder="Any, an IP or 10.0.0.0/8" />
      </div>
      <div class="field-row">
        <Select label="Resource type" name="type" options={types} onChange={setType} />
        {type !== "cluster" && (
          <>
            <Select label="Match" name="pattern" options={{ literal: "Name is", prefixed: "Name starts with" }} />
            <Input label="Resource name" name="name" placeholder="A name, or * for all" required />
          </>
        )}
      </div>
      <fieldset key={type}>
        <legend>Operations</legend>
        {operations.map((operation) => (
          <Checkbox label={label(operation)} name={operation} />
        ))}
      </fieldset>
      <p class="muted">A consumer needs Read on its topics and on its group. A producer needs Write on its topics.</p>
    </FormDialog>
  );
}

function DeleteAcl({ acl }: { acl: Acl }) {
  const submit = () => call(api.POST("/api/v1/acls/delete", { body: { acls: [acl] } })).then(() => "Deleted the ACL");
  return (
    <FormDialog title="Delete this ACL?" action="Delete ACL" isDestructive onSubmit={submit}>
      <p>
        {resource(acl)}: {acl.permission} <strong>{words(acl.operation)}</strong> for <strong>{acl.principal}</strong>.
      </p>
      <p>The change applies at once, also to connected clients.</p>
    </FormDialog>
  );
}
