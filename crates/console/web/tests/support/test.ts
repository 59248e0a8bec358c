// The fixtures of all tests. A test fails on any script error, policy violation or request to another host.

import { test as base, expect, type Page } from "@playwright/test";
import { Cluster } from "./cluster";

export { expect };

export const test = base.extend<object, { cluster: Cluster; secured: Cluster }>({
  cluster: [({}, use) => Cluster.run(false, use), { scope: "worker", timeout: 90_000 }],
  secured: [({}, use) => Cluster.run(true, use), { scope: "worker", timeout: 90_000 }],
  async page({ page }, use) {
    const problems: string[] = [];
    page.on("pageerror", (error) => problems.push(String(error.stack)));
    page.on("console", (message) => {
      // The browser logs each refused or failed request, and some tests cause those.
      const isProblem = message.type() === "error" && !message.text().startsWith("Failed to load resource");
      if (isProblem) problems.push(message.text());
    });
    page.on("request", (request) => {
      if (new URL(request.url()).hostname !== "127.0.0.1") problems.push(`a request to ${request.url()}`);
    });
    page.on("response", (response) => {
      const isAsset = response.url().includes("/assets/");
      if (response.status() === 500 || (isAsset && response.status() >= 400)) {
        problems.push(`${response.url()}: ${response.status()}`);
      }
    });
    await use(page);
    expect(problems).toEqual([]);
  },
});

export const button = (scope: Pick<Page, "getByRole">, name: string) =>
  scope.getByRole("button", { name, exact: true });
export const row = (scope: Pick<Page, "getByRole">, text: string) => scope.getByRole("row").filter({ hasText: text });
export const dialog = (page: Page) => page.getByRole("dialog").last();
export const tab = (page: Page, name: string) =>
  page.getByRole("main").getByRole("link", { name, exact: true }).click();

/** Fills the open dialog by its labels, submits it, and waits until it closes. */
export async function submit(page: Page, action: string, fields: Record<string, string> = {}) {
  for (const [label, value] of Object.entries(fields))
    await dialog(page).getByLabel(label, { exact: true }).fill(value);
  await button(dialog(page), action).click();
  await expect(page.locator("dialog form")).toHaveCount(0);
}

export async function logIn(page: Page, { user, password }: { user: string; password: string }) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password").fill(password);
  await button(page, "Log in").click();
}
