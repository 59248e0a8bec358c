// `cargo xtask console-test` sets DUOLOG_BINARY, CHROMIUM and SCREENSHOTS.

import { defineConfig } from "@playwright/test";

export default defineConfig({
  testMatch: process.env.SCREENSHOTS ? "screenshots.ts" : "*.spec.ts",
  outputDir: "../test-results",
  reporter: "list",
  forbidOnly: true,
  // The tests share one cluster, and some stop its nodes.
  workers: 1,
  timeout: 90_000,
  expect: { timeout: 20_000 },
  use: {
    launchOptions: { executablePath: process.env.CHROMIUM },
    viewport: { width: 1440, height: 900 },
    actionTimeout: 20_000,
    screenshot: "only-on-failure",
  },
});
