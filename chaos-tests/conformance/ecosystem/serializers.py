"""Confluent's Avro and Protobuf serializers. Each format has the topic of its name. A new process has no cached schema.

usage: serializers.py BOOTSTRAP REGISTRY write ORDER    registers a schema with the fields of this JSON object, and writes the object
       serializers.py BOOTSTRAP REGISTRY read ORDER COUNT    prints COUNT records; ORDER gives Protobuf's message type
"""
import json
import sys

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory


def avro_schema():
    fields = [{"name": name, "type": "string" if isinstance(value, str) else "int", "default": type(value)()} for name, value in order.items()]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def protobuf_class():
    fields = [{"name": name, "number": number, "label": "LABEL_OPTIONAL", "type": "TYPE_STRING" if isinstance(value, str) else "TYPE_INT32"}
              for number, (name, value) in enumerate(order.items(), 1)]
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", syntax="proto3", message_type=[{"name": "Order", "field": fields}])
    return message_factory.GetMessages([file])["shop.Order"]


def write():
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    formats = {"avro": (AvroSerializer(registry, avro_schema()), order), "protobuf": (ProtobufSerializer(Order, registry), Order(**order))}
    for topic, (serializer, value) in formats.items():
        try:
            producer.produce(topic, serializer(value, SerializationContext(topic, MessageField.VALUE)),
                             on_delivery=lambda error, record: print(record.topic(), error or "written"))
        except SchemaRegistryError as error:
            print(error, file=sys.stderr)
            print(topic, error.http_status_code)
    producer.flush()


def read(count):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "orders", "auto.offset.reset": "earliest"})
    # Protobuf needs no writer's schema, and Apicurio Registry 3.3.3 cannot return it in the format that this client requests.
    deserializers = {"avro": AvroDeserializer(registry), "protobuf": ProtobufDeserializer(Order)}
    consumer.subscribe(list(deserializers))
    for record in consumer.consume(int(count)):
        value = deserializers[record.topic()](record.value(), SerializationContext(record.topic(), MessageField.VALUE))
        fields = value if isinstance(value, dict) else json_format.MessageToDict(value)
        print(record.topic(), int.from_bytes(record.value()[1:5]), json.dumps(fields, separators=",:"))
    consumer.close()


_, bootstrap, url, action, order_json, *arguments = sys.argv
order, registry = json.loads(order_json), SchemaRegistryClient({"url": url, "timeout": 100})
Order = protobuf_class()
{"write": write, "read": read}[action](*arguments)
