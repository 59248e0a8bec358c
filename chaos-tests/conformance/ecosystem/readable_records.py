"""Confluent's serializers write records with the schemas in Apicurio Registry. The command line and the admin API show them as JSON."""
import json
import subprocess

import requests
from harness import ROOT, install, options
from schema_registry import URL, start_registry

# By topic: the JSON of its record, and a text that only this JSON has.
EXPECTED = {
    "readable-avro": ('{"price":"12.34","at":"2027-01-04T10:00:00Z","address":{"city":"Oslo"},"note":null}', '"price":"12.34"'),
    "readable-protobuf": ('{"quantity":3,"at":"2027-01-04T10:00:00Z","address":{"city":"Oslo"}}', '"quantity":3'),
    "readable-json": ('{"quantity":3,"city":"Oslo"}', '"quantity":3'),
}
UNKNOWN_SCHEMA = b"\0\0\0\x7f\x7fraw"


def run(test):
    def consume(topic, registry=URL):
        command = [options.binary, "consume", topic, "-b", test.duolog.bootstrap, "--from-beginning", "--until-end", "--schema-registry", registry]
        return subprocess.run(command, capture_output=True, check=True)

    def get(path, **query):
        return requests.get(f"{test.duolog.nodes[1]['url']}/api/v1/topics/{path}", query, timeout=60).json()

    for topic in (*EXPECTED, "readable-unknown"):
        test.cluster.create(topic, 2)
    registry = start_registry(test, "registry")
    python = install.python_environment("python-serializers", "ecosystem/requirements.txt") / "bin/python"
    test.await_success(test.start("writer", python, ROOT / "ecosystem/write_formats.py", test.duolog.bootstrap, URL, may_exit=True))
    for topic, (text, part) in EXPECTED.items():
        printed = consume(topic)
        assert printed.stdout.decode() == text + "\n", printed
        [record] = get(f"{topic}/records", value_bytes_max=10)["records"]
        assert record["decoded_value"]["json"] == text[:10] and record["decoded_value"]["truncated"], record
        found = get(f"{topic}/messages", value=part)
        assert [record["decoded_value"]["json"] for record in found["records"]] == [text] and not found["warnings"], found
        assert get(f"{topic}/messages", value="absent")["records"] == []
        assert len(get(f"{topic}/messages", header="source=test")["records"]) == 1

    # The match is on a late page of the search.
    [record] = get("readable-protobuf/records")["records"]
    value = bytes.fromhex(record["value"]["hex"])
    test.cluster.send("readable-protobuf", ({"partition": 1, "value": value + bytes([8, 4 + (index == 2_500)])} for index in range(3_000)))
    found = get("readable-protobuf/messages", value='"quantity":5')
    assert len(found["records"]) == 1 and found["searched_records"] == 3_001 and not found["warnings"], json.dumps(found)[:500]

    test.cluster.send("readable-unknown", [{"value": UNKNOWN_SCHEMA}])
    printed = consume("readable-unknown")
    assert printed.stdout == UNKNOWN_SCHEMA + b"\n" and b"does not have it" in printed.stderr, printed
    assert "only as bytes" in get("readable-unknown/messages", value="absent")["warnings"][0]
    registry.kill()
    assert b"registry is unavailable" in consume("readable-avro").stderr
    assert get("readable-avro/records")["records"][0]["decoded_value"]["json"] == EXPECTED["readable-avro"][0]
