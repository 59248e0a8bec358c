"""Writes one record in each of Confluent's formats. The Avro and the Protobuf schema refer to another schema.

usage: write_formats.py BOOTSTRAP REGISTRY
"""
import json
import sys
from datetime import UTC, datetime
from decimal import Decimal

from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

AT = datetime(2027, 1, 4, 10, tzinfo=UTC)


def avro():
    def record(name, **fields):
        return json.dumps({"type": "record", "name": name, "fields": [{"name": name, "type": kind} for name, kind in fields.items()]})

    registry.register_schema("address", Schema(record("shop.Address", city="string"), "AVRO"))
    order = record("shop.Order", price={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
                   at={"type": "long", "logicalType": "timestamp-millis"}, address="shop.Address", note=["null", "string"])
    serializer = AvroSerializer(registry, Schema(order, "AVRO", [SchemaReference("shop.Address", "address", 1)]))
    return serializer, {"price": Decimal("12.34"), "at": AT, "address": {"city": "Oslo"}, "note": None}


def protobuf():
    """The message is nested in the second one of its file, so its indexes are not the default."""
    def message(name, **fields):
        kinds = [{"type": "TYPE_MESSAGE", "type_name": kind} if kind.startswith(".") else {"type": kind} for kind in fields.values()]
        return {"name": name, "field": [{"name": name, "number": number, "label": "LABEL_OPTIONAL"} | kind
                                        for number, (name, kind) in enumerate(zip(fields, kinds), 1)]}

    def add(name, messages, imports=()):
        file = descriptor_pb2.FileDescriptorProto(name=name, package="shop", syntax="proto3", message_type=messages, dependency=imports)
        descriptor_pool.Default().Add(file)

    add("address.proto", [message("Address", city="TYPE_STRING")])
    order = message("Order", quantity="TYPE_INT32", at=".google.protobuf.Timestamp", address=".shop.Address")
    add("order.proto", [message("Other"), message("Outer") | {"nested_type": [order]}], ["address.proto", timestamp_pb2.DESCRIPTOR.name])
    order_class = message_factory.GetMessageClass(descriptor_pool.Default().FindMessageTypeByName("shop.Outer.Order"))
    return ProtobufSerializer(order_class, registry), order_class(quantity=3, at=AT, address={"city": "Oslo"})


def json_schema():
    schema = {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Order", "type": "object", "properties": {"city": {"type": "string"}}}
    return JSONSerializer(json.dumps(schema), registry), {"quantity": 3, "city": "Oslo"}


_, bootstrap, url = sys.argv
registry, producer = SchemaRegistryClient({"url": url, "timeout": 100}), Producer({"bootstrap.servers": bootstrap})
for topic, (serializer, value) in {"readable-avro": avro(), "readable-protobuf": protobuf(), "readable-json": json_schema()}.items():
    producer.produce(topic, serializer(value, SerializationContext(topic, MessageField.VALUE)), headers={"source": "test"})
sys.exit(producer.flush(60))
