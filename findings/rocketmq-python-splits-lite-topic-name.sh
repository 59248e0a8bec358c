#!/usr/bin/env bash
# rocketmq-python-client 5.1.2: subscribe_lite("chat") asks the server for the four lite topics c, h, a and t, and raises no error.
# Only the later list of all subscriptions has the whole name. A small gRPC server prints the requests.
# The output seen is $expected below. Needs Python 3.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip -q install rocketmq-python-client==5.1.2
cat > probe.py << 'PYTHON'
import os
from concurrent.futures import ThreadPoolExecutor

import grpc
from rocketmq import ClientConfiguration, Credentials, LiteSimpleConsumer
from rocketmq.grpc_protocol import definition_pb2 as types, service_pb2 as api, service_pb2_grpc as stubs

OK = {"code": types.OK}


class Server(stubs.MessagingServiceServicer):
    def QueryRoute(self, request, context):
        queue = {"topic": request.topic, "permission": types.READ_WRITE, "broker": {"name": "b", "endpoints": request.endpoints}}
        return api.QueryRouteResponse(status=OK, message_queues=[queue])

    def Heartbeat(self, request, context):
        return api.HeartbeatResponse(status=OK)

    def Telemetry(self, commands, context):
        for command in commands:
            command.settings.subscription.lite_subscription_quota = 100
            command.settings.subscription.max_lite_topic_size = 64
            yield api.TelemetryCommand(status=OK, settings=command.settings)

    def SyncLiteSubscription(self, request, context):
        if request.lite_topic_set:
            print(types.LiteSubscriptionAction.Name(request.action), *request.lite_topic_set, flush=True)
        return api.SyncLiteSubscriptionResponse(status=OK)


server = grpc.server(ThreadPoolExecutor(32))
stubs.add_MessagingServiceServicer_to_server(Server(), server)
port = server.add_insecure_port("127.0.0.1:0")
server.start()
consumer = LiteSimpleConsumer("sessions", ClientConfiguration(f"127.0.0.1:{port}", Credentials()), "gateways", 5)
consumer.startup()
consumer.subscribe_lite("chat")
consumer.subscribe_lite_all()
os._exit(0)
PYTHON
HOME=$dir timeout 60 venv/bin/python probe.py | uniq | tee seen
expected="PARTIAL_ADD c h a t
COMPLETE_ADD chat"
diff seen - <<< "$expected"
