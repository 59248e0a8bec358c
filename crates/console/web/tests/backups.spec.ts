import { button, expect, row, submit, test } from "./support/test";

test("a backup brings back a deleted tiered topic", async ({ page, cluster }) => {
  const configs = { "remote.storage.enable": "true" };
  await cluster.api("POST", "/topics", { name: "archive", partitions: 1, configs });
  await cluster.api("POST", "/topics/archive/records", { records: [{ value: "worth keeping" }] });
  await page.goto(cluster.url("topics/archive/partitions"));
  await expect(page.getByRole("columnheader", { name: "First local offset" })).toBeVisible();

  await page.goto(cluster.url("backups"));
  await button(page, "Back up now").click();
  await submit(page, "Start");
  await button(page, "Verify").click();
  await submit(page, "Start");
  await expect(row(page, "Verification")).toContainText("Succeeded");

  await cluster.api("DELETE", "/topics/archive");
  await button(page, "Restore a topic").click();
  await submit(page, "Start", { Topic: "archive", "New name": "archive-2" });
  await expect(row(page, "Topic restore")).toContainText("Succeeded");
  await page.goto(cluster.url("topics/archive-2"));
  await expect(page.getByText("worth keeping")).toBeVisible();

  await page.goto(cluster.url());
  await cluster.api("DELETE", "/topics/archive-2");
  await page.getByRole("link", { name: /Last backup: .* ago/ }).click();
  await button(page, "Delete").click();
  await submit(page, "Delete backup");
  await expect(page.getByText("This cluster has no backup")).toBeVisible();
});
