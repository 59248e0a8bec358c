// Badges, notices, and the loading, empty, failed and unknown states.

import "./status.css";
import type { ComponentChildren } from "preact";
import { ApiError, isConnected, type Maybe } from "../api/client";
import type { Live } from "../api/live";
import { clock, sentence } from "./format";
import { Icon, type IconName } from "./Icon";

export type Tone = "ok" | "warn" | "bad" | "info" | "neutral";

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export const UNKNOWN = <span class="unknown">unknown</span>;
/** For a value that does not exist, as opposed to one that is unknown. */
export const NONE = <span class="muted">–</span>;

/** Formats a value, or says that it is unknown. */
export function known<T>(value: Maybe<T>, format: (value: T) => ComponentChildren): ComponentChildren {
  return value == null ? UNKNOWN : format(value);
}

const NOTICE_ICONS = { ok: "check", warn: "warning", bad: "error", info: "info", neutral: "info" } as const;

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon name={NOTICE_ICONS[tone]} />
      <div>{children}</div>
    </div>
  );
}

/** The reasons why a response is incomplete. */
export function Warnings({ of }: { of: Maybe<string[]> }) {
  if (!of?.length) return null;
  return (
    <Notice tone="warn">
      {of.slice(0, 5).map(sentence).join(" ")} {of.length > 5 && `(${of.length - 5} more)`}
    </Notice>
  );
}

export function Empty(props: { icon?: IconName; title: string; children?: ComponentChildren }) {
  return (
    <div class="empty">
      {props.icon && <Icon name={props.icon} />}
      <strong>{props.title}</strong>
      {props.children && <div>{props.children}</div>}
    </div>
  );
}

function Failure({ error }: { error: Error }) {
  const status = error instanceof ApiError ? error.status : 0;
  const title = { 400: "Invalid request", 403: "Permission denied", 404: "Not found" }[status];
  return (
    <div class="card" role="alert">
      <Empty icon={status === 403 ? "security" : "error"} title={title ?? "Not available"}>
        <p>{sentence(error.message)}</p>
        {!title && <p>The console keeps trying.</p>}
      </Empty>
    </div>
  );
}

/** Shows live data, or why there is none. Data that failed to reload is dimmed. */
export function Loaded<T>({ live, children }: { live: Live<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, loadedAt } = live;
  if (data === undefined) {
    return error ? <Failure error={error} /> : <div class="card loading" role="status" aria-label="Loading" />;
  }
  return (
    <>
      {error && isConnected.value && (
        <Notice tone="bad">
          {sentence(error.message)} The values below are from {clock(loadedAt!)}.
        </Notice>
      )}
      <div class={error ? "stack stale" : "stack"}>{children(data)}</div>
    </>
  );
}
