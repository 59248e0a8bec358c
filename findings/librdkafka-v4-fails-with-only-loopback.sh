#!/usr/bin/env bash
# librdkafka 2.12.1 (confluent-kafka 2.12.1) with glibc: broker.address.family=v4 cannot resolve 127.0.0.1 if that is the host's only
# IPv4 address. The default, any, connects. The client passes AI_ADDRCONFIG to getaddrinfo even for a numeric address, and glibc does not
# count 127.0.0.1 as a configured address. A second loopback address is enough. The broker is librdkafka's mock cluster.
# The output seen is $expected below. Needs Python, ip and user namespaces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet confluent-kafka==2.12.1
cat > probe.py << 'PYTHON'
import sys
from confluent_kafka import KafkaException, Producer

mock = Producer({"test.mock.num.brokers": 1, "log_level": 0})
(broker,) = mock.list_topics(timeout=30).brokers.values()
for family in ("any", "v4"):
    errors = []
    client = Producer(
        {"bootstrap.servers": f"127.0.0.1:{broker.port}", "broker.address.family": family, "error_cb": errors.append, "log_level": 0}
    )
    try:
        client.list_topics(timeout=5)
        result = "connects"
    except KafkaException:
        client.poll(0)
        result = errors[0].name()
    print(f"{sys.argv[1]}, {family}: {result}")
PYTHON
unshare --map-root-user --net sh -ec '
  ip link set lo up
  venv/bin/python probe.py "only 127.0.0.1"
  ip address add 127.0.0.2/8 dev lo
  venv/bin/python probe.py "also 127.0.0.2"' | tee seen
expected="only 127.0.0.1, any: connects
only 127.0.0.1, v4: _RESOLVE
also 127.0.0.2, any: connects
also 127.0.0.2, v4: connects"
diff seen - <<< "$expected"
