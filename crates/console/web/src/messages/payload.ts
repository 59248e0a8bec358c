// Keys, values and headers as text. They are untrusted, and are only ever rendered as text nodes.

import type { Maybe } from "../api/client";
import type { Decoded, Payload } from "../api/schema";
import { unframe } from "./framing";

/** The first bytes of a payload. Responses contain only text and hex. */
function bytesOf(payload: Payload, length: number): Uint8Array {
  if (typeof payload === "string") return new TextEncoder().encode(payload.slice(0, length + 1)).subarray(0, length);
  const digits = "hex" in payload ? payload.hex.slice(0, 2 * length) : "";
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

const hexByte = (byte: number) => byte.toString(16).padStart(2, "0");
export const hex = (bytes: Uint8Array) => `0x${Array.from(bytes, hexByte).join("")}`;

/** Binary data is often valid UTF-8. Text has no control characters other than white space and escape. */
const hasControls = (text: string) => /[\0-\b\x0e-\x1a\x1c-\x1f]/.test(text);

/** The first bytes of a key or a value. `body` and `text` are what follows the schema id, if there is one. */
export function decode(payload: Payload, length: number, decoded?: Maybe<Decoded>) {
  const data = bytesOf(payload, length);
  const { schemaId, body } = unframe(data);
  if (decoded?.json != null) {
    return { data, schemaId: decoded.schema_id, body, text: decoded.json.slice(0, length), isText: true };
  }
  // As a stream, a character that is cut in two is left out.
  const text = new TextDecoder().decode(body, { stream: data.length === length });
  // Among a registry's formats, only JSON is text.
  const mayBeText = schemaId === undefined ? typeof payload === "string" : /^(\{\s*["}]|\[)[^\ufffd]*$/.test(text);
  return { data, schemaId, body, text, isText: mayBeText && !hasControls(text) };
}

/** Replaces the characters that are invisible or that reorder the text around them. */
export function printable(text: string): string {
  return text.replace(/[\0-\b\v\f\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, "\ufffd");
}

/** The start of a header or a message field for one line. */
export function preview(payload: Maybe<Payload>, length = 300): string {
  if (payload == null) return "null";
  const isText = typeof payload === "string" && !hasControls(payload.slice(0, length));
  return isText ? printable(payload.slice(0, length)) : hex(bytesOf(payload, length / 2));
}

/** Sixteen bytes per line, with their offset and their ASCII characters. */
export function hexDump(bytes: Uint8Array): string {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = [...bytes.subarray(at, at + 16)];
    const digits = line.map(hexByte).join(" ");
    const text = line.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${digits.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

export interface Token {
  text: string;
  kind?: "key" | "string" | "literal";
}

const INDENT_MAX = 32;

/** Indents a JSON object or array. Its tokens are kept as written, because parsing would round large numbers. */
export function jsonTokens(text: string): Token[] | undefined {
  try {
    if (!(JSON.parse(text) instanceof Object)) return undefined;
  } catch {
    return undefined;
  }
  const words = text.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g) ?? [];
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  return words.map((word, index): Token => {
    if (word === "{" || word === "[") depth++;
    if (word === "}" || word === "]") depth--;
    if (["{", "[", ","].includes(word)) return { text: word + line() };
    if (["}", "]"].includes(word)) return { text: line() + word };
    if (word === ":") return { text: ": " };
    if (!word.startsWith('"')) return { text: word, kind: "literal" };
    return { text: printable(word), kind: words[index + 1] === ":" ? "key" : "string" };
  });
}
