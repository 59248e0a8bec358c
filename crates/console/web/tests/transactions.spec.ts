import { kafka, openTransaction, sendMessage } from "./support/clients";
import { button, dialog, expect, row, submit, test } from "./support/test";

test("stuck transactions are resolved, and a delayed message waits", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "transfers", partitions: 1, configs: { "message.type": "MIXED" } });
  await openTransaction(cluster, "bank/1", "transfers");
  const kept = await sendMessage(cluster, "transfers", "kept", { messageType: "TRANSACTION" });
  const dropped = await sendMessage(cluster, "transfers", "dropped", { messageType: "TRANSACTION" });
  const deliveryTimestamp = { seconds: Math.floor(Date.now() / 1000) + 5400 };
  const delayed = await sendMessage(cluster, "transfers", "delayed", { messageType: "DELAY", deliveryTimestamp });

  await page.goto(cluster.url("transactions"));
  await expect(row(page, delayed)).toContainText("1 h 29 min");
  await button(row(page, "bank/1"), "Abort").click();
  await submit(page, "Abort transaction");
  await expect(row(page, "bank/1")).toHaveCount(0);

  await button(row(page, dropped), "Roll back").click();
  await submit(page, "Roll back");
  await expect(row(page, dropped)).toContainText("Rolled back");
  await button(page, kept).click();
  await expect(dialog(page).getByRole("region", { name: "Value" })).toContainText("kept");
  await button(dialog(page), "Commit").click();
  await submit(page, "Commit");
  await expect(row(page, kept)).toHaveCount(0);

  await page.goto(cluster.url("topics/transfers/messages?show=oldest&committed=1"));
  await expect(page.getByRole("row")).toHaveText([/Offset/, /kept/]);
});

test("a parked record of a Kafka producer is committed", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "checks", partitions: 1 });
  const configs = { "duolog.check.topic": "checks", "duolog.check.interval.ms": "100", "duolog.check.park.ms": "1s" };
  await cluster.api("POST", "/topics", { name: "bookings", partitions: 1, configs });
  const producer = kafka(cluster).producer();
  await producer.connect();
  await producer.send({
    topic: "bookings",
    messages: [{ key: "room-7", value: "booked", headers: { "duolog.prepare": "attempt-1" } }],
  });
  await producer.disconnect();

  await page.goto(cluster.url("transactions"));
  await expect(row(page, "attempt-1")).toContainText("Parked");
  await button(page, "attempt-1").click();
  await expect(dialog(page)).toContainText("room-7");
  await button(dialog(page), "Commit").click();
  await submit(page, "Commit");
  await expect(row(page, "attempt-1")).toHaveCount(0);
  await expect
    .poll(() => cluster.api("GET", "/topics/bookings/records"))
    .toMatchObject({ records: [{ value: "booked" }] });
});
