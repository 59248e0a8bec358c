import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { promisify } from "node:util";
import type { Page } from "@playwright/test";
import { BINARY } from "./support/cluster";
import { type Company, runCompany, serve, SERVICE } from "./support/company";
import { test as base, button, dialog, expect, submit } from "./support/test";

const test = base.extend<object, { company: Company }>({
  company: [
    ({}, use) =>
      runCompany(async (company) => {
        const rule = { principal: "Group:operators", host: "*", permission: "allow", operation: "all" };
        const acls = [
          { ...rule, resource_type: "topic", pattern: "prefixed", name: "ops-" },
          { ...rule, resource_type: "group", pattern: "literal", name: "*" },
          { ...rule, resource_type: "cluster", pattern: "literal", name: "kafka-cluster", operation: "describe" },
        ];
        await company.cluster.api("POST", "/acls", { acls });
        await use(company);
      }),
    { scope: "worker", timeout: 90_000 },
  ],
});

async function logInAs(page: Page, name: string) {
  await page.getByLabel("Employee").fill(name);
  await button(page, "Continue").click();
  await expect(page.getByText(`${name}@example.com`)).toBeVisible();
}

async function createTopic(page: Page, url: string, name: string) {
  await page.goto(`${url}/#/topics`);
  await button(page, "Create topic").first().click();
  await dialog(page).getByLabel("Name", { exact: true }).fill(name);
}

test("a person has the permissions of her groups, and the audit log names her", async ({ page, context, company }) => {
  const { url, cluster } = company;
  await page.goto(url);
  await logInAs(page, "ann");
  await createTopic(page, url, "ops-created");
  await submit(page, "Create topic");
  await expect.poll(() => cluster.log(0)).toMatch(/change requested.*ann@example\.com.*ops-created/);

  // The proxy's session ends, and the open page leads to the provider again.
  await context.clearCookies();
  await logInAs(page, "bob");
  await createTopic(page, url, "ops-denied");
  await button(dialog(page), "Create topic").click();
  await expect(dialog(page).getByRole("alert")).toContainText("bob@example.com");
});

test("another site cannot use the proxy's session, and a proxy's header is no login", async ({ page, company }) => {
  const { url, cluster } = company;
  await page.goto(url);
  await logInAs(page, "ann");
  // Another port is the same site, so the browser sends the proxy's cookie.
  const other = await serve((_, response) => response.setHeader("content-type", "text/html").end("<p>Another site"));
  await page.goto(other.url);
  const target = `${url}/api/v1/topics`;
  const response = page.waitForResponse(target);
  const request = { method: "POST", mode: "no-cors", credentials: "include", body: '{"name": "ops-forged"}' } as const;
  await page.evaluate(({ target, request }) => fetch(target, request).then(String, String), { target, request });
  expect((await response).status()).toBe(403);
  other.server.close();
  await expect(cluster.api("GET", "/topics/ops-forged")).rejects.toThrow("404");

  const headers = { "x-forwarded-user": "admin", "x-forwarded-email": "admin", "x-forwarded-groups": "operators" };
  expect((await fetch(`${cluster.url()}api/v1/topics`, { headers })).status).toBe(401);
});

test("the command line and a link log in with tokens", async ({ company, secured }, info) => {
  const { cluster, tokenEndpoint } = company;
  const source = cluster.address(0, "kafka");
  const duolog = async (line: string, ...login: string[]) => {
    const words = [...line.split(" "), "-b", source, "--allow-cleartext-password", ...login];
    return (await promisify(execFile)(BINARY, words)).stdout;
  };
  const client = ["--oauth-token-endpoint", tokenEndpoint, "--username", SERVICE.id, "--password", SERVICE.secret];
  const produce = (value: string) => cluster.api("POST", "/topics/ops-orders/records", { records: [{ value }] });
  await duolog("topic create ops-orders -p 1", ...client);
  await produce("first");
  expect(await duolog("consume ops-orders --from-beginning -n 1 --group g", ...client)).toBe("first\n");
  await expect(duolog("topic create other", ...client)).rejects.toThrow("exporter");
  await expect(duolog("topic list", ...client.with(-1, "wrong"))).rejects.toThrow("invalid_client");

  const file = info.outputPath("token");
  writeFileSync(file, "not-a-token");
  await expect(duolog("consume ops-orders", "--token-file", file)).rejects.toThrow(/token: Authentication failed/);
  const body = new URLSearchParams({ grant_type: "client_credentials" });
  const authorization = `Basic ${btoa(`${SERVICE.id}:${encodeURIComponent(SERVICE.secret)}`)}`;
  const issued = await fetch(tokenEndpoint, { method: "POST", body, headers: { authorization } });
  writeFileSync(file, `${(await issued.json()).access_token}\n`);
  expect(await duolog("topic list", "--token-file", file)).toContain("ops-orders");

  const credentials = { username: SERVICE.id, password: SERVICE.secret, allow_cleartext: true };
  const login = { mechanism: "OAUTHBEARER", token_endpoint: tokenEndpoint, ...credentials };
  const settings = { source: { bootstrap: [source], login }, topics: "ops-orders", groups: "" };
  await secured.api("POST", "/links", { name: "company", settings });
  const copied = async () => (await secured.api("GET", "/topics/ops-orders/records").catch(() => {}))?.records.length;
  await expect.poll(copied).toBe(1);
  // All tokens so far expire.
  await new Promise((resolve) => setTimeout(resolve, 7000));
  await expect(duolog("topic list", "--token-file", file)).rejects.toThrow(/authentication failed/i);
  await produce("second");
  await expect.poll(copied).toBe(2);
});
