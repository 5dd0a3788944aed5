#!/usr/bin/env python3
"""Keeps many WebSockets open, for stories/capacity.sh.

    websockets.py serve PORT...
        Returns each message.
    websockets.py hold NODE AUTHORITIES COUNT NAME=SOURCE...
        Opens COUNT WebSockets to each name, from this source address. Prints `open`, and waits for a line on the standard input.
        Then exchanges another message on each one, and prints their number.
"""
import asyncio
import base64
import hashlib
import re
import resource
import ssl
import sys

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]

# RFC 6455 §1.3 and §5.7. The mask of the message is zero.
ACCEPT_SUFFIX = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
KEY = "dGhlIHNhbXBsZSBub25jZQ=="
MESSAGE = b"\x81\x85\0\0\0\0hello"
ANSWER = b"\x81\x05hello"
UPGRADE = "Connection: Upgrade\r\nUpgrade: websocket\r\n"
OPENED_AT_ONCE = 25
TIMEOUT_SECONDS = 60


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        key = re.search(rb"(?i)sec-websocket-key: (\S+)", await reader.readuntil(b"\r\n\r\n"))
        if not key:
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            return
        accept = base64.b64encode(hashlib.sha1(key[1] + ACCEPT_SUFFIX).digest()).decode()
        writer.write(f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}Sec-WebSocket-Accept: {accept}\r\n\r\n".encode())
        while await reader.readexactly(len(MESSAGE)) == MESSAGE:
            writer.write(ANSWER)
    except (asyncio.IncompleteReadError, ConnectionError):
        pass
    finally:
        writer.close()


async def serve(ports: list[str]) -> None:
    servers = [await asyncio.start_server(answer, "0.0.0.0", int(port)) for port in ports]
    await asyncio.gather(*(server.serve_forever() for server in servers))


async def exchange(connection: Connection) -> None:
    reader, writer = connection
    writer.write(MESSAGE)
    received = await asyncio.wait_for(reader.readexactly(len(ANSWER)), TIMEOUT_SECONDS)
    if received != ANSWER:
        raise ValueError(f"the answer is {received!r}")


async def hold(node: str, authorities: str, count: int, names: list[str]) -> None:
    context = ssl.create_default_context(cafile=authorities)
    turns = asyncio.Semaphore(OPENED_AT_ONCE)

    async def connect(name: str, source: str) -> Connection:
        async with turns, asyncio.timeout(TIMEOUT_SECONDS):
            reader, writer = await asyncio.open_connection(node, 443, ssl=context, server_hostname=name, local_addr=(source, 0))
            fields = f"Host: {name}\r\n{UPGRADE}Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n"
            writer.write(f"GET / HTTP/1.1\r\n{fields}\r\n".encode())
            head = await reader.readuntil(b"\r\n\r\n")
            if not head.startswith(b"HTTP/1.1 101"):
                raise ValueError(f"{name} responds with {head!r}")
            await exchange((reader, writer))
            return reader, writer

    connections = await asyncio.gather(*(connect(*name.split("=")) for _ in range(count) for name in names))
    print("open", flush=True)
    await asyncio.to_thread(sys.stdin.readline)
    await asyncio.gather(*map(exchange, connections))
    print(len(connections), flush=True)


def main() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    match sys.argv[1:]:
        case ["serve", *ports]:
            asyncio.run(serve(ports))
        case ["hold", node, authorities, count, *names]:
            asyncio.run(hold(node, authorities, int(count), names))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
