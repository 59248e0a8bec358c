// Three real nodes on free loopback ports.

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { BrokerGroup } from "../../src/api/schema";

export const NODES = [0, 1, 2];
export const ADMIN = { user: "admin", password: "correct horse battery" };

const PROTOCOLS = ["kafka", "rocketmq", "http", "grpc"] as const;
const PORT_COUNT = NODES.length * PROTOCOLS.length;
const READY_MS = 60_000;

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer().once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}

/** The first of some free ports. They are below the ephemeral range, so a stopped node's ports stay free. */
async function freePorts(): Promise<number> {
  for (;;) {
    const first = 21_000 + Math.floor(Math.random() * 500) * PORT_COUNT;
    const free = await Promise.all(Array.from({ length: PORT_COUNT }, (_, index) => isFree(first + index)));
    if (free.every(Boolean)) return first;
  }
}

export class Cluster {
  private readonly dir = mkdtempSync(join(tmpdir(), "duolog-console-"));
  private readonly processes = new Map<number, ChildProcess>();

  private constructor(
    private readonly firstPort: number,
    private readonly isSecured: boolean,
  ) {}

  /** Runs `use` with a new cluster. A secured one needs a login and enforces ACLs. */
  static async run(isSecured: boolean, use: (cluster: Cluster) => Promise<void>) {
    const cluster = new Cluster(await freePorts(), isSecured);
    try {
      await cluster.startAll();
      await use(cluster);
    } finally {
      await Promise.all(NODES.map((node) => cluster.kill(node)));
      rmSync(cluster.dir, { recursive: true });
    }
  }

  private port(node: number, protocol: (typeof PROTOCOLS)[number]): number {
    return this.firstPort + node * PROTOCOLS.length + PROTOCOLS.indexOf(protocol);
  }

  address(node: number, protocol: (typeof PROTOCOLS)[number]): string {
    return `127.0.0.1:${this.port(node, protocol)}`;
  }

  /** The address of a page of the console. */
  url(page = "", node = 0): string {
    return `http://${this.address(node, "http")}/${page && `#/${page}`}`;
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
    for (const node of NODES.filter((node) => !this.processes.has(node))) {
      const config = join(this.dir, `${node}.toml`);
      writeFileSync(config, this.config(node));
      const log = openSync(join(this.dir, `${node}.log`), "a");
      const child = spawn(process.env.DUOLOG_BINARY!, ["start", "--config", config], { stdio: ["ignore", log, log] });
      closeSync(log);
      process.once("exit", () => child.kill("SIGKILL"));
      this.processes.set(node, child);
    }
    const deadline = Date.now() + READY_MS;
    for (const node of NODES) {
      while (!(await fetch(`${this.url("", node)}health`).catch(() => undefined))?.ok) {
        if (Date.now() > deadline || this.processes.get(node)!.exitCode !== null) {
          throw new Error(`node ${node} is not ready:\n${readFileSync(join(this.dir, `${node}.log`), "utf8")}`);
        }
        await sleep(100);
      }
    }
    // A transfer of leadership would fail a test's request.
    const isPreferred = (group: BrokerGroup) => group.leader === group.id % NODES.length;
    while (!(await this.api("GET", "/cluster")).broker_groups.every(isPreferred)) {
      if (Date.now() > deadline) throw new Error("the preferred nodes did not become leaders");
      await sleep(200);
    }
  }

  async kill(node: number) {
    const child = this.processes.get(node);
    this.processes.delete(node);
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  private config(node: number): string {
    const auth = [
      "[auth]",
      "authentication_enabled = true",
      "authorization_enabled = true",
      `init_user = "${ADMIN.user}"`,
      `init_user_password = "${ADMIN.password}"`,
    ];
    return [
      'cluster_name = "local"',
      `node_id = ${node}`,
      `data_dir = ${JSON.stringify(join(this.dir, `data-${node}`))}`,
      "broker_groups = 4",
      "[broker]",
      "group_initial_rebalance_delay_ms = 0",
      "consumer_offset_interval_ms = 500",
      // A loaded machine must not cause elections.
      "[raft]",
      "election_timeout_min_ms = 1000",
      "election_timeout_max_ms = 1500",
      "[log]",
      "segment_size_bytes = 16777216",
      "[listen]",
      ...PROTOCOLS.map((protocol) => `${protocol} = "${this.address(node, protocol)}"`),
      ...(this.isSecured ? auth : []),
      ...NODES.flatMap((id) => [
        "[[nodes]]",
        `id = ${id}`,
        'host = "127.0.0.1"',
        ...PROTOCOLS.map((protocol) => `${protocol}_port = ${this.port(id, protocol)}`),
      ]),
    ].join("\n");
  }
}
