// The parts that pages are made of.

import "./layout.css";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { Icon } from "./Icon";

interface PageProps {
  title: string;
  summary?: ComponentChildren;
  parent?: { label: string; href: string };
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function Page({ title, summary, parent, actions, children }: PageProps) {
  useEffect(() => void (document.title = `${title} · Duolog`), [title]);
  return (
    <div class="stack">
      <header class="page-header">
        <div>
          <div class="page-title">
            {parent && (
              <>
                <a href={parent.href}>{parent.label}</a>
                <Icon name="right" />
              </>
            )}
            <h1>{title}</h1>
          </div>
          {summary && <p class="muted">{summary}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {children}
    </div>
  );
}

interface CardProps {
  title?: string;
  hint?: ComponentChildren;
  /** Controls in the card's header. */
  tools?: ComponentChildren;
  children: ComponentChildren;
}

export function Card({ title, hint, tools, children }: CardProps) {
  return (
    <section class="card" aria-label={title}>
      {(title || tools) && (
        <header class="card-header">
          {title && (
            <div class="card-title">
              <h2>{title}</h2>
              {hint && <span class="muted">{hint}</span>}
            </div>
          )}
          {tools}
        </header>
      )}
      {children}
    </section>
  );
}

/** A label and its value. A falsy entry is skipped. */
export type Entry = [label: string, value: ComponentChildren] | false | null | undefined | "";

function entryList(entries: Entry[]) {
  return entries.map(
    (entry) =>
      entry && (
        <div>
          <dt>{entry[0]}</dt>
          <dd>{entry[1]}</dd>
        </div>
      ),
  );
}

/** Key figures, side by side. */
export const Figures = ({ of }: { of: Entry[] }) => <dl class="card figures">{entryList(of)}</dl>;

/** Properties, one per line. */
export const Properties = ({ of }: { of: Entry[] }) => <dl class="properties">{entryList(of)}</dl>;

/** Links to the sections of a page. `tabs` maps a path segment to its label. */
export function Tabs(props: { tabs: Record<string, string>; current: string; href: (tab: string) => string }) {
  return (
    <nav class="tabs" aria-label="Sections">
      {Object.entries(props.tabs).map(([tab, label]) => (
        <a href={props.href(tab)} aria-current={tab === props.current ? "page" : undefined}>
          {label}
        </a>
      ))}
    </nav>
  );
}

/** A choice among a few views. */
export function Segmented<T extends string>(props: {
  label: string;
  options: readonly T[];
  value: T;
  onChange: (value: T) => void;
}) {
  return (
    <div class="segmented" role="group" aria-label={props.label}>
      {props.options.map((option) => (
        <button type="button" aria-pressed={option === props.value} onClick={() => props.onChange(option)}>
          {option}
        </button>
      ))}
    </div>
  );
}

/** A bar for a share between 0 and 1. */
export function Meter({ share, tone = "neutral" }: { share: number; tone?: string }) {
  return (
    <span class={`meter ${tone}`} aria-hidden="true">
      <span style={{ width: `${Math.min(1, share) * 100}%` }} />
    </span>
  );
}
