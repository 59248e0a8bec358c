// Tables that sort, filter and page, so that the document stays small however long the list is.

import "./table.css";
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Maybe } from "../api/client";
import { count } from "./format";
import { Icon } from "./Icon";
import { Empty, known } from "./status";

export const PAGE_ROWS = 50;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** The sort key. Unknown values sort last. */
  sort?: (row: T) => Maybe<string | number>;
  /** `number` aligns right. `fill` takes the spare width and cuts its text. `actions` hides the title. */
  kind?: "number" | "fill" | "wrap" | "actions";
}

/** A sortable column of numbers that may be unknown. */
export function numberColumn<T>(
  title: string,
  value: (row: T) => Maybe<number>,
  format: (value: number) => string,
): Column<T> {
  const cell = (row: T) =>
    known(value(row), (number) => <span class={number ? undefined : "muted"}>{format(number)}</span>);
  return { title, kind: "number", sort: value, cell };
}

interface TableProps<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T) => string | number;
  empty: ComponentChildren;
  /** Keeps the rows whose text contains the query. */
  filter?: { query: string; text: (row: T) => string };
  isSelected?: (row: T) => boolean;
  /** A shortcut for the pointer. A cell must offer the same action to the keyboard. */
  onRowClick?: (row: T) => void;
  pageRows?: number;
}

const collator = new Intl.Collator("en", { numeric: true });

export function Table<T>(props: TableProps<T>) {
  const { columns, rowKey, filter, pageRows = PAGE_ROWS } = props;
  const query = filter?.query.trim().toLowerCase() ?? "";
  const [order, setOrder] = useState<{ title: string; sign: number }>();
  const [position, setPosition] = useState({ query, skip: 0 });

  const rows = useMemo(() => {
    const matches = query ? props.rows.filter((row) => filter!.text(row).toLowerCase().includes(query)) : props.rows;
    const key = columns.find((column) => column.title === order?.title)?.sort;
    if (!order || !key) return matches;
    return matches.toSorted((left, right) => {
      const [a, b] = [key(left), key(right)];
      if (a == null || b == null) return Number(a == null) - Number(b == null);
      return order.sign * (typeof a === "number" ? a - Number(b) : collator.compare(a, String(b)));
    });
  }, [props.rows, query, order]);

  if (props.rows.length === 0) return <>{props.empty}</>;
  if (rows.length === 0) return <Empty icon="search" title={`Nothing matches “${filter?.query.trim()}”`} />;
  const lastPage = Math.floor((rows.length - 1) / pageRows) * pageRows;
  const skip = position.query === query ? Math.min(position.skip, lastPage) : 0;

  function click(event: MouseEvent, row: T) {
    const isPlain = !(event.target as Element).closest("a, button") && getSelection()?.isCollapsed;
    if (isPlain) props.onRowClick?.(row);
  }

  function heading({ title, sort, kind }: Column<T>) {
    const sign = order?.title === title ? order.sign : 0;
    const toggle = () => setOrder({ title, sign: -sign || (kind === "number" ? -1 : 1) });
    return (
      <th scope="col" class={kind} aria-sort={sign ? (sign > 0 ? "ascending" : "descending") : undefined}>
        {sort ? (
          <button type="button" onClick={toggle}>
            {title}
            {sign !== 0 && <Icon name={sign > 0 ? "up" : "down"} />}
          </button>
        ) : (
          <span class={kind === "actions" ? "visually-hidden" : undefined}>{title}</span>
        )}
      </th>
    );
  }

  return (
    <>
      <div class="scroll">
        <table class={props.onRowClick ? "table clickable" : "table"} aria-label={props.label}>
          <thead>
            <tr>{columns.map(heading)}</tr>
          </thead>
          <tbody>
            {rows.slice(skip, skip + pageRows).map((row) => (
              <tr
                key={rowKey(row)}
                aria-current={props.isSelected?.(row) || undefined}
                onClick={(event) => click(event, row)}
              >
                {columns.map((column) => (
                  <td class={column.kind}>{column.cell(row)}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <Pager skip={skip} total={rows.length} pageRows={pageRows} onChange={(skip) => setPosition({ query, skip })} />
    </>
  );
}

export function Pager(props: { skip: number; total: number; pageRows?: number; onChange: (skip: number) => void }) {
  const { skip, total, pageRows = PAGE_ROWS, onChange } = props;
  const [page, pages] = [skip / pageRows + 1, Math.ceil(total / pageRows)];
  // The input is uncontrolled, so that a reload does not overwrite what is being typed.
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => void (input.current && (input.current.value = String(page))), [page, pages]);
  if (total <= pageRows && skip === 0) return null;
  const open = (page: number) => onChange((Math.max(1, Math.min(pages, Math.floor(page) || 1)) - 1) * pageRows);
  return (
    <footer class="card-footer">
      <span>
        {count(skip + 1)}–{count(Math.min(total, skip + pageRows))} of {count(total)}
      </span>
      <div class="row">
        <button type="button" class="button small" aria-disabled={page <= 1} onClick={() => open(page - 1)}>
          <Icon name="left" /> Previous
        </button>
        <input
          class="page-number"
          aria-label="Page"
          inputMode="numeric"
          ref={input}
          onChange={(event) => open(Number(event.currentTarget.value))}
        />
        <span>of {count(pages)}</span>
        <button type="button" class="button small" aria-disabled={page >= pages} onClick={() => open(page + 1)}>
          Next <Icon name="right" />
        </button>
      </div>
    </footer>
  );
}

/** The filter of a table. The key `/` focuses it. */
export function Filter(props: { label: string; value: string; onChange: (value: string) => void }) {
  return (
    <label class="filter">
      <Icon name="search" />
      <input
        type="search"
        aria-label={props.label}
        aria-keyshortcuts="/"
        placeholder={props.label}
        value={props.value}
        onInput={(event) => props.onChange(event.currentTarget.value)}
      />
    </label>
  );
}
