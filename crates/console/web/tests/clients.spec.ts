import { connectClient } from "./support/clients";
import { button, expect, row, test } from "./support/test";

test("the heaviest clients and the pools of all nodes are listed", async ({ page, cluster }) => {
  const producer = await connectClient(cluster, "till-1", { clientType: "PRODUCER", publishing: { topics: [] } });
  await page.goto(cluster.url("clients"));
  await expect(row(page, "till-1")).toContainText(/ANONYMOUS.*127\.0\.0\.1.*gRPC/);
  await expect(row(page, "responses")).toHaveCount(3);

  await button(page, "connections").click();
  await expect(page.getByText("ranked by connections")).toBeVisible();
  producer.end();
});
