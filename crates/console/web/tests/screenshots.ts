// Saves a screenshot of every page: empty, busy, with a node down and without a quorum. A person judges them.

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Page } from "@playwright/test";
import type { Consumer } from "kafkajs";
import { deadLetter, kafka, openTransaction, sendMessage } from "./support/clients";
import type { Cluster } from "./support/cluster";
import { button, dialog, expect, row, submit, test } from "./support/test";

const PAGES = [
  "overview",
  "durability",
  "topics",
  "producers",
  "groups",
  "transactions",
  "clients",
  "events",
  "links",
  "security",
];
const DETAILS = ["topics/orders", "topics/orders/partitions", "groups/billing", "nodes/1"];

/** A topic, its partitions, its mode, and the records in each of its batches. */
const TRAFFIC = [
  ["orders", 12, "sync/sync", 30],
  ["inventory", 6, "sync/async", 8],
  ["audit-log", 3, "async/sync", 3],
  ["page-views", 24, "async/async", 20],
] as const;

async function save(page: Page, name: string) {
  await expect(page.getByRole("status", { name: "Loading" })).toHaveCount(0);
  await sleep(300);
  await page.screenshot({ path: join(process.env.SCREENSHOTS!, `${name}.png`) });
}

async function visit(page: Page, cluster: Cluster, state: string, paths: string[]) {
  for (const path of paths) {
    await page.goto(cluster.url(path));
    await sleep(500);
    await save(page, `${state}-${path.replaceAll("/", "-")}`);
  }
}

function order(number: number) {
  const items = [{ sku: `SKU-${1000 + (number % 89)}`, quantity: 1 + (number % 3) }];
  const value = {
    order: 700_000 + number,
    status: "paid",
    total: ((number * 37) % 9000) / 100,
    currency: "EUR",
    items,
  };
  return { key: `customer-${(number * 7919) % 5000}`, value: JSON.stringify(value), headers: { source: "checkout" } };
}

/** Creates topics, groups, transactions and users, and runs clients until the returned function is called. */
async function populate(cluster: Cluster): Promise<() => Promise<void>> {
  for (const [name, partitions, durability] of TRAFFIC)
    await cluster.api("POST", "/topics", { name, partitions, durability });
  const configs = { "message.type": "MIXED", "duolog.trace": "true" };
  await cluster.api("POST", "/topics", { name: "payments", partitions: 1, configs });
  for (let number = 1; number <= 3; number++) {
    const [{ value }, keys] = [order(number), [`order-${700_000 + number}`]];
    const deliveryTimestamp = { seconds: Math.floor(Date.now() / 1000) + number * 1500 };
    await sendMessage(cluster, "payments", value, { keys, tag: "card" });
    await deadLetter(cluster, "fraud-check", "payments");
    await sendMessage(cluster, "payments", value, { keys, messageType: "TRANSACTION" });
    await sendMessage(cluster, "payments", value, { keys, messageType: "DELAY", deliveryTimestamp });
  }
  await openTransaction(cluster, "stock-sync-1", "inventory");
  for (const [user, operation] of [
    ["checkout", "write"],
    ["billing", "read"],
  ]) {
    await cluster.api("POST", `/users/${user}`, { password: "a password for tests" });
    const rule = { resource_type: "topic", pattern: "literal", name: "orders", host: "*", permission: "allow" };
    await cluster.api("POST", "/acls", { acls: [{ ...rule, principal: `User:${user}`, operation }] });
    await cluster.api("PATCH", "/quotas", { entity: { user: { name: user } }, produce_bytes_per_second: 10 << 20 });
  }

  const consumers: Consumer[] = [];
  for (const [groupId, topic, pause] of [
    ["billing", "orders", 250],
    ["analytics", "page-views", 500],
  ] as const) {
    const consumer = kafka(cluster, `${groupId}-1`).consumer({ groupId, minBytes: 100_000, maxWaitTimeInMs: pause });
    await consumer.subscribe({ topic, fromBeginning: true });
    await consumer.run({ eachBatch: async () => {} });
    consumers.push(consumer);
  }
  let isRunning = true;
  const producers = TRAFFIC.map(async ([topic, partitions, , size]) => {
    const producer = kafka(cluster).producer({ retry: { retries: 0 } });
    await producer.connect();
    for (let batch = 0; isRunning; batch++) {
      const length = Math.ceil(size * (1 + 0.25 * Math.sin(Date.now() / 9000)));
      const messages = Array.from({ length }, (_, index) => ({
        ...order(batch * 64 + index),
        partition: batch % partitions,
      }));
      // A failure is expected while nodes are down.
      await Promise.all([
        producer.send({ topic, messages }).catch(() => sleep(500)),
        sleep(topic === "orders" ? 25 : 250),
      ]);
    }
    await producer.disconnect();
  });
  return async () => {
    isRunning = false;
    await Promise.all([...producers, ...consumers.map((consumer) => consumer.disconnect())]);
  };
}

test("the login", async ({ page, secured }) => {
  await page.goto(secured.url());
  await expect(button(page, "Log in")).toBeVisible();
  await save(page, "login");
  await Promise.all([0, 1, 2].map((node) => secured.kill(node)));
});

test("every page", async ({ page, cluster }) => {
  test.setTimeout(600_000);
  await visit(page, cluster, "empty", PAGES);
  const stop = await populate(cluster);

  await page.goto(cluster.url("durability/orders"));
  for (const mode of ["sync/async", "async/async"]) {
    await sleep(20_000);
    await button(page, `Switch to ${mode}`).click();
    await save(page, "dialog-switch-mode");
    await submit(page, "Switch mode");
  }
  await sleep(20_000);
  await save(page, "busy-durability");
  await page.emulateMedia({ colorScheme: "dark" });
  await save(page, "dark-durability");
  await visit(page, cluster, "dark", ["overview", "topics", "topics/orders"]);
  await page.emulateMedia({ colorScheme: "light" });
  const tabs = [
    "topics/orders/configs",
    "groups/billing/members",
    "groups/fraud-check/dead-letters",
    "security/acls",
    "security/quotas",
  ];
  await visit(page, cluster, "busy", [...PAGES.filter((name) => name !== "durability"), ...DETAILS, ...tabs]);

  await page.goto(cluster.url("topics/payments"));
  await row(page, "order-700001").getByRole("button").click();
  await save(page, "dialog-message");
  await page.goto(cluster.url("groups/fraud-check"));
  await button(page, "Reset offsets").click();
  await button(dialog(page), "Preview").click();
  await expect(dialog(page).getByRole("table")).toBeVisible();
  await save(page, "dialog-reset-offsets");
  for (const [path, name] of [
    ["topics", "Create topic"],
    ["topics/orders", "Send message"],
    ["security/acls", "Create ACLs"],
  ] as const) {
    await page.goto(cluster.url(path));
    await button(page, name).click();
    await save(page, `dialog-${name.toLowerCase().replace(" ", "-")}`);
  }

  const size = page.viewportSize()!;
  await page.setViewportSize({ width: 420, height: 900 });
  await visit(page, cluster, "narrow", ["overview", "durability", "topics/orders"]);
  await page.setViewportSize(size);

  await page.goto(cluster.url("overview"));
  await sleep(3000);
  await cluster.kill(1);
  await sleep(10_000);
  await visit(page, cluster, "node-down", [...PAGES, ...DETAILS]);
  await stop();
  await cluster.kill(2);
  await sleep(5000);
  await visit(page, cluster, "no-quorum", [...DETAILS, ...PAGES.reverse()]);
  await cluster.kill(0);
  await expect(page.getByText("which serves this console")).toBeVisible();
  await save(page, "disconnected");
});
