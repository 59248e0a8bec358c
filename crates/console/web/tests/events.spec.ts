import { button, expect, row, test } from "./support/test";

test.afterEach(({ cluster }) => cluster.startAll());

test("the timeline explains an outage during it and afterwards", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "eventful", partitions: 1, configs: { "retention.ms": "60000" } });
  await cluster.api("PATCH", "/topics/eventful/configs", { set: { "retention.ms": "70000" } });
  await page.goto(cluster.url());
  await page.getByRole("link", { name: "Events", exact: true }).click();
  const change = row(page, "The configs of topic eventful changed");
  await expect(change).toContainText("retention.ms: 60000 → 70000");

  await cluster.kill(1);
  await expect(row(page, "the connection from node 1 broke").first()).toContainText("became leader");
  await cluster.kill(2);
  await expect(page.getByText("Node 2 did not respond")).toBeVisible();
  await expect(row(page, "Node 0 lost the quorum").first()).toContainText("Error");

  await cluster.startAll();
  await button(page, "node").click();
  await expect(row(page, "Node 1 started after its process crashed").first()).toBeVisible();
  await expect(row(page, "Node 1 was last known to run").first()).toBeVisible();
  await expect(change).toHaveCount(0);
  await button(page, "config").click();
  await change.getByRole("link", { name: "Topic" }).click();
  await expect(page.getByRole("heading", { name: "eventful", exact: true })).toBeVisible();
});
