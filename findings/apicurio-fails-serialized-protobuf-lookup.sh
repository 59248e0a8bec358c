#!/usr/bin/env bash
# Apicurio Registry 3.3.3 stores the Protobuf schema that confluent-kafka 2.16.2 for Python registers through its Confluent API.
# It responds with HTTP status 500 when the same client requests that schema in the format `serialized`. A ProtobufDeserializer
# with a registry client makes that request, so it reads no record. The output seen is $expected below. Needs micromamba, Maven and Python.
set -euo pipefail
dir=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$dir/java" openjdk=21.0.10
mvn -q -B dependency:copy -Dartifact=io.apicurio:apicurio-registry-app:3.3.3:tar.gz:all -DoutputDirectory=.
tar -xzf ./*.tar.gz
QUARKUS_HTTP_HOST=127.0.0.1 QUARKUS_HTTP_PORT=29080 QUARKUS_MANAGEMENT_HOST=127.0.0.1 QUARKUS_MANAGEMENT_PORT=29081 \
  java/bin/java -XX:TieredStopAtLevel=1 -Djava.io.tmpdir="$dir" -jar quarkus-run.jar > registry.log 2>&1 &
python3 -m venv python
python/bin/pip install --quiet --no-compile 'confluent-kafka[protobuf,schemaregistry]==2.16.2'
curl --silent --fail --retry 100 --retry-delay 3 --retry-all-errors --output ready http://127.0.0.1:29081/health/ready
python/bin/python - << 'PYTHON' | tee seen
from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, message_factory


def client():
    return SchemaRegistryClient({"url": "http://127.0.0.1:29080/apis/ccompat/v7", "timeout": 100})


item = {"name": "item", "number": 1, "label": "LABEL_OPTIONAL", "type": "TYPE_STRING"}
file = descriptor_pb2.FileDescriptorProto(name="order.proto", package="shop", syntax="proto3", message_type=[{"name": "Order", "field": [item]}])
Order, context = message_factory.GetMessages([file])["shop.Order"], SerializationContext("orders", MessageField.VALUE)
value = ProtobufSerializer(Order, client())(Order(item="tea"), context)
schema_id = int.from_bytes(value[1:5], "big")
for name, read in {
    "lookup": lambda: client().get_schema(schema_id).schema_type,
    "serialized lookup": lambda: client().get_schema(schema_id, fmt="serialized").schema_type,
    "deserializer": lambda: ProtobufDeserializer(Order)(value, context).item,
    "deserializer with a client": lambda: ProtobufDeserializer(Order, schema_registry_client=client())(value, context).item,
}.items():
    try:
        print(f"{name}: {read()}")
    except SchemaRegistryError as error:
        print(f"{name}: {error.http_status_code}")
PYTHON
expected="lookup: PROTOBUF
serialized lookup: 500
deserializer: tea
deserializer with a client: 500"
diff seen - <<< "$expected"
