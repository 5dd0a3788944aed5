#!/usr/bin/env python3
"""Stands in for the services that a cluster tests before it stores their settings, and for a location database.

    services.py bucket ADDRESS PORT         runs an S3 server with the bucket `backups`, over TLS
    services.py block-list ADDRESS PORT     serves a block list, over TLS
    services.py crowdsec ADDRESS PORT       runs a Local API of CrowdSec without decisions, over TLS
    services.py dns-webhook ADDRESS PORT    runs a webhook program of external-dns
    services.py mail ADDRESS PORT           runs a mail server without encryption, which writes the last message to mail.txt
    services.py location-database           prints a database that locates the upper half of IPv4 in Germany

The servers accept any credentials. Run them in the working directory of release-data.sh, which contains the certificate
services.pem and its key services.key.
"""

import http.server
import json
import pathlib
import socketserver
import ssl
import sys
import urllib.parse
from typing import ClassVar


class Service(http.server.BaseHTTPRequestHandler):
    def body(self) -> bytes:
        return self.rfile.read(int(self.headers["Content-Length"]))

    def reply(self, body: bytes = b"", status: int = 200) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


class Bucket(Service):
    """Enforces none of the rules in tests/s3-store, because it serves released programs: up to 0.6.0, they don't sign Content-MD5."""

    objects: ClassVar[dict[str, bytes]] = {}

    def key(self) -> str:
        return urllib.parse.unquote(urllib.parse.urlsplit(self.path).path).removeprefix("/backups").removeprefix("/")

    def do_GET(self) -> None:
        if not self.key():
            prefix = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query)).get("prefix", "")
            found = [(key, len(content)) for key, content in sorted(self.objects.items()) if key.startswith(prefix)]
            listed = "".join(f"<Contents><Key>{key}</Key><Size>{size}</Size></Contents>" for key, size in found)
            self.reply(f"<ListBucketResult>{listed}</ListBucketResult>".encode())
        elif self.key() in self.objects:
            self.reply(self.objects[self.key()])
        else:
            self.reply(b"<Error><Code>NoSuchKey</Code></Error>", 404)

    def do_PUT(self) -> None:
        self.objects[self.key()] = self.body()
        self.reply()

    def do_DELETE(self) -> None:
        self.objects.pop(self.key(), None)
        self.reply(status=204)


class CrowdSec(Service):
    def do_GET(self) -> None:
        self.reply(b'{"new": null, "deleted": null}' if "/stream" in self.path else b"null")


class BlockList(Service):
    def do_GET(self) -> None:
        self.reply(b"2001:db8:d809::/48 ; SBL1\n")


class MailServer(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.wfile.write(b"220 ready\r\n")
        for command in self.rfile:
            if command.upper().startswith(b"DATA"):
                self.wfile.write(b"354 continue\r\n")
                message = b""
                while (line := self.rfile.readline()) not in (b".\r\n", b""):
                    message += line
                pathlib.Path("mail.txt").write_bytes(message)
            self.wfile.write(b"221 closing\r\n" if command.upper().startswith(b"QUIT") else b"250 OK\r\n")


class DnsWebhook(Service):
    # The TTL of each name, type and value.
    records: ClassVar[dict[tuple[str, str, str], int]] = {}

    def do_GET(self) -> None:
        endpoints = [
            {"dnsName": name, "recordType": kind, "targets": [value], "recordTTL": ttl}
            for (name, kind, value), ttl in list(self.records.items())
        ]
        self.reply(json.dumps(endpoints if self.path == "/records" else {}).encode())

    def do_POST(self) -> None:
        if self.path == "/adjustendpoints":
            self.reply(self.body())
            return
        changes = json.loads(self.body())
        for endpoint in changes["delete"] + changes["updateOld"]:
            for value in endpoint["targets"]:
                self.records.pop((endpoint["dnsName"], endpoint["recordType"], value), None)
        for endpoint in changes["create"] + changes["updateNew"]:
            for value in endpoint["targets"]:
                self.records[endpoint["dnsName"], endpoint["recordType"], value] = endpoint["recordTTL"]
        self.reply(status=204)


def serve(service: type[socketserver.StreamRequestHandler], address: str, port: str, *, has_tls: bool) -> None:
    # HTTPServer would ask the system's resolver for the name of the address.
    server = socketserver.ThreadingTCPServer((address, int(port)), service)
    if has_tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("services.pem", "services.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


def location_database() -> bytes:
    """Returns a file in MaxMind's format 2.0. The first byte of a value has its type in three bits, and then its length."""

    def text(value: str) -> bytes:
        return bytes([0x40 | len(value)]) + value.encode()

    def fields(**values: bytes) -> bytes:
        return bytes([0xE0 | len(values)]) + b"".join(text(name) + value for name, value in values.items())

    def uint16(value: int) -> bytes:
        return b"\xa2" + value.to_bytes(2, "big")

    # The tree has one node. Its left record is the number of nodes, which means no data. The right one points behind the separator.
    separator = bytes(16)
    tree = (1).to_bytes(3, "big") + (1 + len(separator)).to_bytes(3, "big")
    metadata = fields(
        node_count=b"\xc1\x01",
        record_size=uint16(24),
        ip_version=uint16(4),
        binary_format_major_version=uint16(2),
        binary_format_minor_version=uint16(0),
        build_epoch=b"\x04\x02" + (1_790_000_000).to_bytes(4, "big"),
        database_type=text("Test"),
        languages=b"\x00\x04",
        description=fields(),
    )
    return tree + separator + fields(country_code=text("DE")) + b"\xab\xcd\xefMaxMind.com" + metadata


def main() -> None:
    match sys.argv[1:]:
        case ["bucket", address, port]:
            serve(Bucket, address, port, has_tls=True)
        case ["block-list", address, port]:
            serve(BlockList, address, port, has_tls=True)
        case ["mail", address, port]:
            serve(MailServer, address, port, has_tls=False)
        case ["crowdsec", address, port]:
            serve(CrowdSec, address, port, has_tls=True)
        case ["dns-webhook", address, port]:
            serve(DnsWebhook, address, port, has_tls=False)
        case ["location-database"]:
            sys.stdout.buffer.write(location_database())
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
