"""A gRPC server and client with default settings. Messages are plain bytes.

grpc_peer.py serve PORT plain|tls|limited
grpc_peer.py CASE ADDRESS NAME CA_FILE
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc


def call(seconds, context):
    end = time.monotonic() + float(seconds)
    while context.is_active() and time.monotonic() < end:
        time.sleep(0.05)
    return seconds


def stream(seconds, context):
    yield b"first"
    yield call(seconds, context)


def serve(port, kind):
    server = grpc.server(ThreadPoolExecutor(200), options=[("grpc.max_concurrent_streams", 10)] if kind == "limited" else [])
    methods = {"Call": grpc.unary_unary_rpc_method_handler(call), "Stream": grpc.unary_stream_rpc_method_handler(stream)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Test", methods)])
    if kind == "tls":
        pair = (Path("target.key").read_bytes(), Path("target.pem").read_bytes())
        server.add_secure_port(f"127.0.0.1:{port}", grpc.ssl_server_credentials([pair]))
    else:
        server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    server.wait_for_termination()


def check(case, address, name, ca_file):
    credentials = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
    channel = grpc.secure_channel(address, credentials, [("grpc.ssl_target_name_override", name), ("grpc.enable_http_proxy", 0)])
    unary, streaming = channel.unary_unary("/Test/Call"), channel.unary_stream("/Test/Stream")
    if case == "silent":
        slow = unary.future(b"85")
        assert list(streaming(b"85")) == [b"first", b"85"] and slow.result() == b"85"
    elif case == "cancel":
        for _ in range(8):
            other = streaming(b"1")
            next(other)
            for future in [unary.future(b"9") for _ in range(120)]:
                future.cancel()
            assert list(other) == [b"1"]
    elif case == "streams":
        streams = [streaming(b"30", timeout=20) for _ in range(100)]
        assert all(next(one) == b"first" for one in streams)
    elif case == "many":
        assert set(ThreadPoolExecutor(16).map(unary, [b"0"] * 3200)) == {b"0"}
    large = b"0" * 3_000_000
    assert unary(large, timeout=20) == large


if sys.argv[1] == "serve":
    serve(*sys.argv[2:])
else:
    check(*sys.argv[1:])
