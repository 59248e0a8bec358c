import type { Identity } from "../api/schema";
import { Page, Tabs } from "../ui/layout";
import { href } from "../ui/route";
import { Notice } from "../ui/status";
import { Acls } from "./Acls";
import { Quotas } from "./Quotas";
import { Users } from "./Users";

const TABS = { users: "Users", acls: "ACLs", quotas: "Quotas" };

export function SecurityPage({ identity, tab = "users" }: { identity: Identity; tab?: string }) {
  return (
    <Page title="Security" summary="The same users, rules and limits apply to Kafka, RocketMQ and this console.">
      <Tabs tabs={TABS} current={tab} href={(tab) => href(["security", tab])} />
      {tab === "users" && identity.method === "none" && (
        <Notice tone="neutral">
          This listener asks for no login. Set <code>auth.authentication_enabled</code> to require one.
        </Notice>
      )}
      {tab === "acls" && !identity.authorization_enabled && (
        <Notice tone="warn">
          ACLs are stored, but not enforced. Set <code>auth.authorization_enabled</code> to enforce them.
        </Notice>
      )}
      {tab === "users" && <Users self={identity.user} />}
      {tab === "acls" && <Acls />}
      {tab === "quotas" && <Quotas />}
    </Page>
  );
}
