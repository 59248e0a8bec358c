// A temporary cluster of `duolog dev`.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type { BrokerGroup } from "../../src/api/schema";

export const NODES = [0, 1, 2];
export const ADMIN = { user: "admin", password: "correct horse battery" };

export const BINARY = process.env.DUOLOG_BINARY!;
const BALANCE_MS = 60_000;
const START_OPTIONS = ["--free-ports", "--config", "extra.toml"];
const CONFIG = `
[broker]
group_initial_rebalance_delay_ms = 0
consumer_offset_interval_ms = 500
# A loaded machine must not cause elections.
[raft]
election_timeout_min_ms = 1000
election_timeout_max_ms = 1500
[log]
segment_size_bytes = 16777216
`;
// Unlike --secure, this has no TLS, so the browser needs no certificate.
const AUTH = `
[auth]
authentication_enabled = true
authorization_enabled = true
init_user = "${ADMIN.user}"
init_user_password = "${ADMIN.password}"
secrets_key = "${"k".repeat(32)}"
`;

export class Cluster {
  private readonly dir = mkdtempSync(join(tmpdir(), "duolog-console-"));
  private nodes: { kafka: string; rocketmq: string; url: string; log: string }[] = [];

  private constructor(private readonly isSecured: boolean) {}

  /** Runs `use` with a new cluster. A secured one needs a login and enforces ACLs. `auth` has further keys of that table. */
  static async run(isSecured: boolean, use: (cluster: Cluster) => Promise<void>, auth = "") {
    const cluster = new Cluster(isSecured);
    writeFileSync(join(cluster.dir, "extra.toml"), CONFIG + (isSecured ? AUTH + auth : ""));
    const child = spawn(BINARY, ["dev", ...START_OPTIONS, "--data-dir", "."], { cwd: cluster.dir });
    process.once("exit", () => child.kill());
    let errors = "";
    child.stderr.on("data", (text) => (errors += text));
    const closed = once(child, "close");
    try {
      await Promise.race([once(child.stdout, "data"), closed]);
      if (child.exitCode !== null) throw new Error(errors);
      await cluster.startAll();
      await use(cluster);
    } finally {
      child.kill();
      await closed;
      rmSync(cluster.dir, { recursive: true });
    }
  }

  address(node: number, protocol: "kafka" | "rocketmq"): string {
    return this.nodes[node]![protocol];
  }

  /** The address of a page of the console. */
  url(page = "", node = 0): string {
    return `${this.nodes[node]!.url}/${page && `#/${page}`}`;
  }

  /** A request to the admin API as the super user. */
  async api(method: string, path: string, body?: unknown): Promise<any> {
    const authorization = `Basic ${btoa(`${ADMIN.user}:${ADMIN.password}`)}`;
    const headers = this.isSecured ? { authorization } : undefined;
    const response = await fetch(`${this.url()}api/v1${path}`, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return text && JSON.parse(text);
  }

  /** Starts the nodes that are not running, and waits until all are ready and the leaders are balanced. */
  async startAll() {
    await this.dev(...START_OPTIONS);
    const deadline = Date.now() + BALANCE_MS;
    // A transfer of leadership would fail a test's request.
    const isPreferred = (group: BrokerGroup) => group.leader === group.id % NODES.length;
    while (!(await this.api("GET", "/cluster")).broker_groups.every(isPreferred)) {
      if (Date.now() > deadline) throw new Error("the preferred nodes did not become leaders");
      await sleep(200);
    }
  }

  /** The output of a node, which includes the audit log. */
  log(node: number): string {
    return readFileSync(resolve(this.dir, this.nodes[node]!.log), "utf8");
  }

  async kill(node: number) {
    await this.dev("kill", `${node}`);
  }

  /** Loses the records 101 to 150 of the topic demo-async, and returns the id of the report. */
  async loseRecords(): Promise<string> {
    const { stdout } = await promisify(execFile)(BINARY, ["dev", "lose-records", "--data-dir", "."], { cwd: this.dir });
    await this.startAll();
    return stdout.trim();
  }

  private async dev(...options: string[]) {
    const command = ["dev", ...options, "--data-dir", ".", "--output", "json"];
    const { stdout } = await promisify(execFile)(BINARY, command, { cwd: this.dir });
    this.nodes = JSON.parse(stdout).nodes;
  }
}
