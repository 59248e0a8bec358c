import { button, dialog, expect, row, submit, test } from "./support/test";

test("a weaker mode exposes acknowledged records @short", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "clicks", partitions: 1 });
  let isProducing = true;
  const producer = (async () => {
    while (isProducing) await cluster.api("POST", "/topics/clicks/records", { records: [{ value: "click" }] });
  })();
  try {
    await page.goto(cluster.url("durability/clicks"));
    await expect(button(page, "sync/sync is in use")).toBeVisible();
    await expect(page.getByRole("region", { name: "Time to acknowledge" })).toContainText(/Median[\d.]+ ms/);
    await expect(page.getByText("The records that the topic still has are on the disks of a quorum")).toBeVisible();

    await button(page, "Switch to async/async").click();
    await expect(row(dialog(page), "All machines lose power")).toContainText("may be lost");
    await submit(page, "Switch mode");
    await expect(button(page, "async/async is in use")).toBeVisible();
    await expect(page.getByText(/could lose up to [1-9]/)).toBeVisible();
  } finally {
    isProducing = false;
    await producer;
  }
});
