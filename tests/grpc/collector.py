"""Receives OTLP over gRPC and HTTP with OpenTelemetry's own message classes. Usage: collector.py FILE

Prints its two ports, and appends each span, metric and log record to FILE as a line of JSON. Over HTTP it wants the
field `x-api-key: right`, and answers 503 while FILE.down exists.
"""
import gzip
import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import grpc
from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as logs
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2 as metrics
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as traces

SIGNALS = {
    "traces": (traces, traces.ExportTraceServiceRequest, "spans", "spans"),
    "metrics": (metrics, metrics.ExportMetricsServiceRequest, "metrics", "metrics"),
    "logs": (logs, logs.ExportLogsServiceRequest, "logs", "log_records"),
}
out, lock = open(sys.argv[1], "a"), threading.Lock()


def flat(attributes):
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in attributes}


def take(via, signal, message):
    _, kind, group, items = SIGNALS[signal]
    request = kind.FromString(message)
    size = request.ByteSize()
    request.DiscardUnknownFields()
    assert request.ByteSize() == size, "a field that OTLP does not have"
    for source in getattr(request, "resource_" + group):
        for item in (item for scope in getattr(source, "scope_" + group) for item in getattr(scope, items)):
            line = MessageToDict(item, preserving_proto_field_name=True)
            line.pop("attributes", None)
            line |= {name: getattr(item, name).hex() for name in line if name.endswith("_id")}
            line |= flat(source.resource.attributes) | flat(getattr(item, "attributes", []))
            with lock:
                print(json.dumps(line | {"via": via, "signal": signal}), file=out, flush=True)
    return b""


class Http(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = gzip.decompress(self.rfile.read(int(self.headers["content-length"])))
        assert (self.headers["content-type"], self.headers["content-encoding"]) == ("application/x-protobuf", "gzip")
        status = 503 if os.path.exists(sys.argv[1] + ".down") else 200 if self.headers["x-api-key"] == "right" else 401
        if status == 200:
            take("http", self.path.removeprefix("/otlp/v1/"), body)
        self.send_response(status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


server = grpc.server(ThreadPoolExecutor(2))
for signal, (module, *_) in SIGNALS.items():
    (service,) = module.DESCRIPTOR.services_by_name.values()
    export = grpc.unary_unary_rpc_method_handler(lambda message, _, signal=signal: take("grpc", signal, message))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service.full_name, {"Export": export})])
port, http = server.add_insecure_port("127.0.0.1:0"), ThreadingHTTPServer(("127.0.0.1", 0), Http)
server.start()
threading.Thread(target=http.serve_forever, daemon=True).start()
print(port, http.server_port, flush=True)
# Ends with whoever has started it.
sys.stdin.read()
os._exit(0)
