import "./messages.css";
import { useMemo, useState } from "preact/hooks";
import type { Maybe } from "../api/client";
import type { Decoded, Payload } from "../api/schema";
import { bytes, sentence } from "../ui/format";
import { Segmented } from "../ui/layout";
import { Badge, Notice } from "../ui/status";
import { decode, hex, hexDump, jsonTokens, printable } from "./payload";

/** More would make the page slow. */
export const VALUE_BYTES_SHOWN = 256 * 1024;

const schemaBadge = (id?: number) => id !== undefined && <Badge tone="info">Schema {id}</Badge>;

/** The first `length` bytes of a key or a value for one line. */
export function PayloadLine(props: { of: Maybe<Payload>; decoded?: Maybe<Decoded>; length?: number }) {
  const { of, decoded, length = 400 } = props;
  if (of == null) return <span class="mono muted">null</span>;
  const { schemaId, body, text, isText } = decode(of, length, decoded);
  return (
    <>
      {schemaBadge(schemaId)} <span class="mono">{isText ? printable(text) : hex(body)}</span>
    </>
  );
}

/** A value as JSON, text or hex. Only the hex includes a schema id's bytes. `size` is that of the whole value. */
export function PayloadView(props: { value: Maybe<Payload>; decoded?: Maybe<Decoded>; size: number }) {
  const { value, decoded, size } = props;
  const { data, schemaId, text, isText } = useMemo(
    () => decode(value ?? "", VALUE_BYTES_SHOWN, decoded),
    [value, decoded],
  );
  const json = useMemo(() => (isText ? jsonTokens(text) : undefined), [text]);
  const [choice, setChoice] = useState<string>();
  const view = choice ?? (json ? "JSON" : isText ? "Text" : "Hex");

  function content() {
    if (view === "JSON" && json) return json.map(({ text, kind }) => (kind ? <span class={kind}>{text}</span> : text));
    return view === "Hex" ? hexDump(data) : printable(text);
  }

  return (
    <section class="section" aria-label="Value">
      <header>
        <h3>
          Value{" "}
          {value != null && (
            <span class="muted">
              {data.length < size ? `the first ${bytes(data.length)} of ${bytes(size)}` : bytes(size)}
            </span>
          )}{" "}
          {schemaBadge(schemaId)}
        </h3>
        {data.length > 0 && (
          <Segmented
            label="Format"
            options={json ? ["JSON", "Text", "Hex"] : ["Text", "Hex"]}
            value={view}
            onChange={setChoice}
          />
        )}
      </header>
      {decoded?.error && <Notice tone="warn">{sentence(`the raw bytes are shown: ${decoded.error}`)}</Notice>}
      {data.length > 0 ? (
        <pre class={view === "Hex" ? "payload hex" : "payload"} tabIndex={0}>
          {content()}
        </pre>
      ) : (
        <p class="muted">{value == null ? "The value is null: the record is a tombstone." : "The value is empty."}</p>
      )}
    </section>
  );
}
