import { useState } from "preact/hooks";
import { api, call, topicPath } from "../api/client";
import type { Payload, Topic } from "../api/schema";
import { type Fields, FormDialog } from "../ui/dialog";
import { Input, optionalNumber, pairs, Select, TextArea } from "../ui/fields";

const FORMATS = { text: "Text", json: "JSON", hex: "Hex", base64: "Base64", null: "Null (tombstone)" };

function payload(format: string, text: string): Payload | null {
  switch (format) {
    case "null":
      return null;
    case "hex":
      return { hex: text.replace(/\s/g, "") };
    case "base64":
      return { base64: text.replace(/\s/g, "") };
    case "json":
      // It is only validated. The text is sent as written, because parsing would round large numbers.
      try {
        JSON.parse(text);
      } catch (error) {
        throw new Error(`The value is not valid JSON: ${(error as Error).message}`);
      }
  }
  return text;
}

export function SendMessage({ topic }: { topic: Topic }) {
  const [format, setFormat] = useState("text");
  async function submit(fields: Fields) {
    const record = {
      key: fields("key") || null,
      value: payload(format, fields("value")),
      headers: pairs(fields("headers")).map(([name, value]) => ({ name, value })),
      partition: optionalNumber(fields("partition")),
    };
    const request = { params: topicPath(topic.name), body: { records: [record] } };
    const { partition, offset } = (await call(api.POST("/api/v1/topics/{topic}/records", request))).records[0]!;
    return `Stored in partition ${partition} ${offset == null ? "as a delayed message" : `at offset ${offset}`}`;
  }
  return (
    <FormDialog title={`Send a message to ${topic.name}`} shape="wide" action="Send" onSubmit={submit}>
      <div class="field-row">
        <Input label="Key" name="key" placeholder="None" />
        <Input
          label="Partition"
          name="partition"
          type="number"
          min={0}
          max={topic.partitions - 1}
          placeholder="By key"
        />
        <Select label="Format" name="format" options={FORMATS} onChange={setFormat} />
      </div>
      <TextArea label="Value" name="value" rows={8} disabled={format === "null"} />
      <TextArea label="Headers" name="headers" rows={2} hint="Optional. One name=value per line." />
    </FormDialog>
  );
}
