#!/usr/bin/env python3
"""Acts as people with a browser, to create the objects that pangolinctl can't: passwords, sessions, TOTP secrets and passkeys.

    people.py provider PORT                 runs an OpenID provider that signs in eve@example.com without asking
    people.py account LINK PASSWORD         sets the password, adds a TOTP secret and a passkey, and prints the secret
    people.py confirm LINK PASSWORD         sets the password, and confirms the address with the link in mail.txt
    people.py sign-in ADDRESS               signs in with the provider that this page offers
    people.py oidc ISSUER ID SECRET URL     signs in to the client of OpenID Connect that has this redirect address

Run it in the working directory of release-data.sh, which contains the certificate local.pem and its key local.key.
"""

import base64
import hashlib
import hmac
import html
import http.server
import json
import pathlib
import quopri
import re
import ssl
import subprocess
import sys
import time
import urllib.parse


def run(*command: str, given: bytes = b"") -> bytes:
    return subprocess.run(command, input=given, stdout=subprocess.PIPE, check=True).stdout


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def find(pattern: str, page: str) -> str:
    found = re.search(pattern, page)
    if not found:
        sys.exit(f"the page does not contain {pattern}:\n{page}")
    return html.unescape(found[found.lastindex or 0])


def origin(address: str) -> str:
    return "https://" + urllib.parse.urlsplit(address).netloc


def browse(address: str, form: dict[str, str] | None = None) -> str:
    """Opens a page or sends a form, with cookies and redirects. All hosts are on 127.0.0.1."""
    command = ["curl", "-sSkL", "--noproxy", "*", "--connect-to", "::127.0.0.1:", "-b", "cookies", "-c", "cookies"]
    command += ["-A", "Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0", "-H", "Accept: text/html"]
    if form is not None:
        command += ["-H", f"Origin: {origin(address)}", "-d", urllib.parse.urlencode(form)]
    return run(*command, address).decode()


def add_passkey(control: str) -> None:
    challenge = find(r'data-challenge="([^"]*)"', browse(f"{control}/account"))
    client = {"type": "webauthn.create", "challenge": encode(challenge.encode()), "origin": control}
    host = urllib.parse.urlsplit(control).hostname or ""
    # WebAuthn §6.1: flags for a verified user and a new credential, counter, model, length of the ID, and the ID.
    data = hashlib.sha256(host.encode()).digest() + b"\x45" + bytes(4 + 16) + b"\0\x10" + bytes(range(16))
    key = run("openssl", "pkey", "-in", "local.key", "-pubout", "-outform", "DER")
    form = {"client": encode(json.dumps(client).encode()), "data": encode(data), "key": encode(key), "algorithm": "-257"}
    find("The passkey was added", browse(f"{control}/account/passkey", form))


def add_totp(control: str) -> str:
    address = f"{control}/account/second-factor"
    fields = re.findall(r'type="hidden" name="([^"]*)" value="([^"]*)"', browse(address))
    form = {name: html.unescape(value) for name, value in fields}
    # RFC 6238 and RFC 4226 §5.3.
    digest = hmac.digest(base64.b32decode(form["secret"]), (int(time.time()) // 30).to_bytes(8, "big"), "sha1")
    number = int.from_bytes(digest[digest[-1] & 15 :][:4], "big") & 0x7FFFFFFF
    find("recovery codes", browse(address, form | {"code": f"{number % 10**6:06}"}))
    return str(form["secret"])


def confirm_address(invitation: str, password: str) -> None:
    control = origin(invitation)
    find("Sign out", browse(invitation, {"password": password}))
    find("A link was sent", browse(f"{control}/account/confirm-address", {}))
    message = quopri.decodestring(pathlib.Path("mail.txt").read_bytes()).decode()
    link = control + find(r"/set-password/\S+", message)
    find("Sign out", browse(link, {"password": password}))


def sign_in_to_client(issuer: str, client: str, secret: str, redirect: str) -> None:
    """Acts as the browser, which is signed in to the cluster, and then as the application, which also refreshes its token."""
    curl = ["curl", "-sSk", "--noproxy", "*", "--connect-to", "::127.0.0.1:"]
    query = urllib.parse.urlencode({"response_type": "code", "scope": "openid offline_access", "client_id": client, "redirect_uri": redirect})
    response = run(*curl, "-i", "-b", "cookies", f"{issuer}/authorize?{query}").decode()
    code = urllib.parse.unquote(find(r"[?&]code=([^&\s]*)", response))
    form = urllib.parse.urlencode({"grant_type": "authorization_code", "code": code, "redirect_uri": redirect})
    post = [*curl, "-u", f"{client}:{secret}", f"{issuer}/token", "-d"]
    token = find(r'"refresh_token": ?"([^"]*)"', run(*post, form).decode())
    form = urllib.parse.urlencode({"grant_type": "refresh_token", "refresh_token": token})
    find("access_token", run(*post, form).decode())


class Provider(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        issuer = f"https://{self.headers['Host']}"
        path, _, query = self.path.partition("?")
        if path == "/authorize":
            asked = dict(urllib.parse.parse_qsl(query))
            # The code carries the nonce to the token endpoint.
            answer = urllib.parse.urlencode({"code": asked["nonce"], "state": asked["state"]})
            self.send_response(302)
            self.send_header("Location", f"{asked['redirect_uri']}?{answer}")
            self.end_headers()
        elif path == "/keys":
            modulus = run("openssl", "rsa", "-in", "local.key", "-noout", "-modulus").decode().split("=")[1]
            self.reply({"keys": [{"kty": "RSA", "alg": "RS256", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}]})
        else:
            endpoints = {"authorization_endpoint": "authorize", "token_endpoint": "token", "jwks_uri": "keys"}
            self.reply({"issuer": issuer, "grant_types_supported": ["authorization_code", "refresh_token"]} | {name: f"{issuer}/{end}" for name, end in endpoints.items()})

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        # The cluster tests its credentials with a refresh token that does not exist.
        if "code" not in form:
            self.reply({"error": "invalid_grant"}, 400)
            return
        now = int(time.time())
        claims = {"iss": f"https://{self.headers['Host']}", "aud": "pangolin", "iat": now, "exp": now + 60}
        claims |= {"nonce": form["code"], "sub": "1", "sid": "2", "email": "eve@example.com", "groups": ["writers"]}
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
        signature = run("openssl", "dgst", "-sha256", "-sign", "local.key", given=text.encode())
        self.reply({"access_token": "3", "refresh_token": "4", "token_type": "Bearer", "id_token": f"{text}.{encode(signature)}"})

    def reply(self, content: object, status: int = 200) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    match sys.argv[1:]:
        case ["provider", port]:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain("local.pem", "local.key")
            server = http.server.HTTPServer(("127.0.0.1", int(port)), Provider)
            server.socket = context.wrap_socket(server.socket, server_side=True)
            server.serve_forever()
        case ["account", link, password]:
            find("Sign out", browse(link, {"password": password}))
            print(add_totp(origin(link)))
            add_passkey(origin(link))
        case ["confirm", link, password]:
            confirm_address(link, password)
        case ["sign-in", address]:
            button = find(r'/sign-in/with/[^"]*', browse(address))
            find("eve@example.com", browse(origin(address) + button))
        case ["oidc", issuer, client, secret, redirect]:
            sign_in_to_client(issuer, client, secret, redirect)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
