import { connectClient, deadLetter, joinShareGroup, kafka, sendMessage } from "./support/clients";
import { button, dialog, expect, row, submit, tab, test } from "./support/test";

test("a Kafka group shows its member, and its offsets are reset after a preview @short", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "payments", partitions: 1 });
  await cluster.api("POST", "/topics/payments/records", { records: Array(30).fill({ value: "payment" }) });
  const consumer = kafka(cluster, "ledger-1").consumer({ groupId: "ledger", maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic: "payments", fromBeginning: true });
  await consumer.run({ eachMessage: async () => {} });
  try {
    await page.goto(cluster.url("groups"));
    await page.getByRole("link", { name: "ledger" }).click();
    await expect(row(page, "ledger-1").getByRole("link", { name: "30" })).toBeVisible();
    await tab(page, "Members");
    await expect(row(page, "ledger-1")).toContainText("payments 0");
  } finally {
    await consumer.disconnect();
  }

  const lag = page.getByRole("region", { name: "Lag" }).getByRole("definition");
  await button(page, "Reset offsets").click();
  await button(dialog(page), "Preview").click();
  await expect(row(dialog(page), "payments")).toContainText("Repeats 30 records");
  await dialog(page).getByLabel("Move to").selectOption("A relative offset");
  await dialog(page).getByLabel("Records").fill("-12");
  await button(dialog(page), "Preview").click();
  await expect(row(dialog(page), "payments")).toContainText("Repeats 12 records");
  expect((await cluster.api("GET", "/groups/ledger")).group.lag).toBe(0);
  await submit(page, "Reset offsets");
  await expect(lag).toHaveText("12");

  await button(page, "Delete").click();
  await submit(page, "Delete group");
  await expect(cluster.api("GET", "/groups/ledger")).rejects.toThrow("404");
});

test("a share group shows the members that share a partition", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "renders", partitions: 1 });
  await cluster.api("PATCH", "/groups/farm/configs", { set: { "share.assignment.interval.ms": "0" } });
  for (const client of ["gpu-1", "gpu-2"]) await joinShareGroup(cluster, "farm", client, "renders");
  await page.goto(cluster.url("groups"));
  await expect(row(page, "farm")).toContainText("Kafka share group");
  await page.getByRole("link", { name: "farm" }).click();
  await expect(row(page, "renders")).toContainText("gpu-1, gpu-2");
  await expect(row(page, "Start offset")).toContainText("In flight");
  await expect(button(page, "Pause")).toHaveCount(0);
});

test("a group is paused and resumed", async ({ page, cluster }) => {
  await cluster.api("PATCH", "/groups/audit/configs", { set: { "retry.max.times": "3" } });
  await page.goto(cluster.url("groups/audit"));
  await button(page, "Pause").click();
  await submit(page, "Pause group");
  await expect(page.getByText("Paused", { exact: true })).toBeVisible();
  await button(page, "Resume").click();
  await submit(page, "Resume group");
  expect((await cluster.api("GET", "/groups/audit")).group.paused).toBe(false);
});

test("a dead letter is traced and resent", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "mails", partitions: 1, configs: { "duolog.trace": "true" } });
  const id = await sendMessage(cluster, "mails", "undeliverable");
  await deadLetter(cluster, "mailer", "mails");

  await page.goto(cluster.url("groups/mailer/dead-letters"));
  await button(row(page, "undeliverable"), "Resend").click();
  await expect(dialog(page).getByLabel("Target topic")).toHaveValue("");
  await submit(page, "Resend");

  await row(page, "undeliverable").getByText("undeliverable").click();
  await dialog(page).getByRole("link", { name: "the message in mails" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("mails");
  await expect(row(page, "undeliverable")).toHaveCount(2);

  await page.goto(cluster.url(`topics/mails/messages?show=id&at=${id}`));
  await row(page, "undeliverable").first().getByRole("button").click();
  await expect(dialog(page).getByRole("region", { name: "Trace" })).toContainText(/Delivered.*Dead letter/);
});

test("gRPC clients are shown, and a dead letter is resent to its group only", async ({ page, cluster }) => {
  const topic = { name: "parcels" };
  await cluster.api("POST", "/topics", { ...topic, partitions: 1 });
  await sendMessage(cluster, "parcels", "fragile");
  await deadLetter(cluster, "courier", "parcels");
  const subscriptions = [{ topic, expression: { type: "TAG", expression: "small || large" } }];
  const subscription = { group: { name: "courier" }, subscriptions };
  const consumer = await connectClient(cluster, "van-1", { clientType: "PUSH_CONSUMER", subscription });
  const producer = await connectClient(cluster, "depot-1", { clientType: "PRODUCER", publishing: { topics: [topic] } });

  await page.goto(cluster.url("producers"));
  await expect(row(page, "depot-1")).toContainText(/JAVA 5.0.8, gRPC.*parcels/);
  producer.end();
  await expect(row(page, "depot-1")).toHaveCount(0);
  await page.goto(cluster.url("groups/courier/members"));
  await expect(row(page, "van-1")).toContainText("parcels small || large");

  async function consume(code: string) {
    const { nonce, message } = (await consumer.responses.next()).value.verifyMessageCommand;
    expect([message.topic.name, String(message.body)]).toEqual(["parcels", "fragile"]);
    consumer.write({ status: { code }, verifyMessageResult: { nonce } });
  }
  await tab(page, "Dead letters");
  await button(row(page, "fragile"), "Resend").click();
  await dialog(page).getByLabel("Send to").selectOption("One consumer group");
  await Promise.all([button(dialog(page), "Resend").click(), consume("FAILED_TO_CONSUME_MESSAGE")]);
  await expect(dialog(page)).toContainText("van-1 failed to consume");
  await Promise.all([submit(page, "Resend"), consume("OK")]);
  expect((await cluster.api("GET", "/topics/parcels/records?offset=0")).records).toHaveLength(1);
  consumer.end();
});
