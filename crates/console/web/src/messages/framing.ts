// The prefix that a schema registry's serializers put before a key or a value:
//
//   | 0x00 | schema id: 4 bytes, big-endian | Avro, JSON, or Protobuf after its message indexes |
//
// Nothing else marks such a record, so the recognition is a guess. A node with a registry decodes the rest.

const PREFIX_BYTES = 5;
/** Registries count their ids from 1. A larger number is more likely other data, such as UTF-16 text. */
const ID_MAX = 0xff_ffff;
/** A time in milliseconds, as Kafka's LongSerializer writes it, has this size and resembles a larger id. */
const LONG = { bytes: 8, idMax: 0xffff };

/** Splits off the schema id. Without one, the body is all the data. */
export function unframe(data: Uint8Array): { schemaId?: number; body: Uint8Array } {
  if (data.length < PREFIX_BYTES || data[0] !== 0) return { body: data };
  const schemaId = new DataView(data.buffer, data.byteOffset).getUint32(1);
  const isPlausible = schemaId > 0 && schemaId <= (data.length === LONG.bytes ? LONG.idMax : ID_MAX);
  return isPlausible ? { schemaId, body: data.subarray(PREFIX_BYTES) } : { body: data };
}
