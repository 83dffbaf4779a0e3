"""A gRPC server with TLS, or its client: egress_grpc.py serve FOLDER, or egress_grpc.py call TARGET METHOD."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc


class Credentials(grpc.GenericRpcHandler):
    """Answers every method with the caller's credential."""

    def service(self, _):
        def answer(_, context):
            return dict(context.invocation_metadata()).get("authorization", "-").encode()

        return grpc.unary_unary_rpc_method_handler(answer)


if sys.argv[1] == "serve":
    key, chain = (Path(sys.argv[2], name).read_bytes() for name in ["trusted.key", "trusted-chain.pem"])
    server = grpc.server(ThreadPoolExecutor(2), [Credentials()])
    port = server.add_secure_port("0.0.0.0:50051", grpc.ssl_server_credentials([(key, chain)]))
    server.start()
    print(port, flush=True)
    server.wait_for_termination()
else:
    channel = grpc.secure_channel(sys.argv[2], grpc.ssl_channel_credentials())
    try:
        print(channel.unary_unary(sys.argv[3])(b"", timeout=20).decode())
    except grpc.RpcError as error:
        print(error.code().name)
