"""Record batches (magic 2). The encoder can set every field independently, so it can write inconsistent batches.

Format: https://kafka.apache.org/documentation/#recordbatch
"""
import gzip
import struct
from dataclasses import dataclass, field

import cramjam
import lz4.frame
from crc32c import crc32c

from values import resolve

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
LOG_APPEND_TIME, TRANSACTIONAL, CONTROL, DELETE_HORIZON = 0x08, 0x10, 0x20, 0x40
PREFIX = struct.Struct(">qiibI")  # base offset, length, leader epoch, magic, CRC
HEADER = struct.Struct(">hiqqqhii")  # from the attributes to the record count; the CRC covers it and the records
XERIAL = b"\x82SNAPPY\0" + struct.pack(">ii", 1, 1)


def xerial(data):
    block = bytes(cramjam.snappy.compress_raw(data))
    return XERIAL + struct.pack(">i", len(block)) + block


def unsnappy(data):
    if not data.startswith(XERIAL[:8]):
        return bytes(cramjam.snappy.decompress_raw(data))
    plain, position = b"", len(XERIAL)
    while position < len(data):
        end = position + 4 + struct.unpack_from(">i", data, position)[0]
        plain += bytes(cramjam.snappy.decompress_raw(data[position + 4:end]))
        position = end
    return plain


COMPRESS = {
    "none": bytes,
    "gzip": lambda data: gzip.compress(data, mtime=0),
    "snappy": xerial,
    "lz4": lambda data: lz4.frame.compress(data, block_linked=False, store_size=False),
    "zstd": lambda data: bytes(cramjam.zstd.compress(data)),
}
DECOMPRESS = {
    "none": bytes,
    "gzip": gzip.decompress,
    "snappy": unsnappy,
    "lz4": lz4.frame.decompress,
    "zstd": lambda data: bytes(cramjam.zstd.decompress(data)),
}


def varint(number):
    number, data = (number << 1) ^ (number >> 63), bytearray()
    while number > 0x7F:
        data.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(data) + bytes([number])


def sized(data):
    return varint(-1) if data is None else varint(len(data)) + data


@dataclass
class Record:
    offset_delta: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list = field(default_factory=list)
    attributes: int = 0
    length_error: int = 0

    def encode(self, base_timestamp):
        body = bytes([self.attributes]) + varint(self.timestamp - base_timestamp) + varint(self.offset_delta)
        body += sized(self.key) + sized(self.value) + varint(len(self.headers))
        body += b"".join(sized(key) + sized(value) for key, value in self.headers)
        return varint(len(body) + self.length_error) + body


@dataclass
class Batch:
    """A batch that is valid by default. A field that is None is derived from the records."""

    records: list
    codec: str = "none"
    producer_id: object = -1
    producer_epoch: int = -1
    base_sequence: int = -1
    base_offset: int = 0
    leader_epoch: int = -1
    flags: int = 0
    count: int | None = None
    last_offset_delta: int | None = None
    max_timestamp: int | None = None
    crc_error: int = 0
    after_records: bytes = b""
    compress: object = None
    frame: object = None

    def on(self, side):
        times = [record.timestamp for record in self.records] or [-1]
        plain = b"".join(record.encode(times[0]) for record in self.records) + self.after_records
        checked = HEADER.pack(
            CODECS.index(self.codec) | self.flags,
            len(self.records) - 1 if self.last_offset_delta is None else self.last_offset_delta,
            times[0],
            max(times) if self.max_timestamp is None else self.max_timestamp,
            resolve(self.producer_id, side),
            self.producer_epoch,
            self.base_sequence,
            len(self.records) if self.count is None else self.count,
        ) + (self.compress or COMPRESS[self.codec])(plain)
        data = PREFIX.pack(self.base_offset, len(checked) + 9, self.leader_epoch, 2, crc32c(checked) ^ self.crc_error) + checked
        return self.frame(data) if self.frame else data

    def summary(self):
        """Returns the fields that are not at their defaults."""
        default = vars(Batch([]))
        fields = {name: value for name, value in vars(self).items() if value != default[name] and not callable(value)}
        return fields | {"records": [{"delta": record.offset_delta, "timestamp": record.timestamp} for record in self.records]}


class Reader:
    def __init__(self, data):
        self.data, self.position = data, 0

    def take(self, size):
        self.position += size
        if self.position > len(self.data):
            raise ValueError("the records end early")
        return self.data[self.position - size:self.position]

    def varint(self):
        number = shift = 0
        while True:
            byte = self.take(1)[0]
            number, shift = number | (byte & 0x7F) << shift, shift + 7
            if byte < 0x80:
                return (number >> 1) ^ -(number & 1)

    def sized(self):
        size = self.varint()
        return None if size < 0 else self.take(size)


def decode_record(reader, base_offset, base_timestamp):
    reader = Reader(reader.sized())
    reader.take(1)
    return {
        "timestamp": base_timestamp + reader.varint(),
        "offset": base_offset + reader.varint(),
        "key": reader.sized(),
        "value": reader.sized(),
        "headers": [(reader.sized(), reader.sized()) for _ in range(reader.varint())],
    }


def decode_batch(data):
    base_offset, _, leader_epoch, _, crc = PREFIX.unpack_from(data)
    attributes, last_delta, base_timestamp, max_timestamp, producer_id, epoch, sequence, count = HEADER.unpack_from(data, PREFIX.size)
    try:
        codec = CODECS[attributes & 7]
        reader = Reader(DECOMPRESS[codec](data[PREFIX.size + HEADER.size:]))
        records = [decode_record(reader, base_offset, base_timestamp) for _ in range(count)]
    except Exception as error:  # Each codec has error types of its own.
        return {"base_offset": base_offset, "unreadable": str(error)}
    if attributes & CONTROL:  # A marker's value is a version and the coordinator epoch, which each broker counts differently.
        records = [record | {"value": record["value"] and record["value"][:2] + bytes(len(record["value"][2:]))} for record in records]
    if attributes & LOG_APPEND_TIME:
        records = [record | {"timestamp": max_timestamp} for record in records]
    return {
        "base_offset": base_offset, "last_offset_delta": last_delta, "leader_epoch": leader_epoch, "codec": codec,
        "flags": attributes & ~7, "crc_is_valid": crc == crc32c(data[PREFIX.size:]), "max_timestamp": max_timestamp,
        "producer_id": producer_id, "producer_epoch": epoch, "base_sequence": sequence, "records": records,
    }


def decode(data):
    """Returns the batches of a fetch response as a consumer sees them. A truncated last batch is dropped, as consumers do."""
    batches, position = [], 0
    while position + PREFIX.size <= len(data):
        end = position + 12 + PREFIX.unpack_from(data, position)[1]
        if end > len(data):
            break
        batches.append(decode_batch(data[position:end]))
        position = end
    return batches
