"""Requests a page with each client while a host is cut off. Writes attempts.json and result.json. setup.sh calls it."""

import json
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from queue import Empty, Queue
from threading import Thread
from typing import Any, NamedTuple

# If the address moves, HOLDER is the host that has it.
SETUP, HOST, CUT_ADDRESS, KEY_HASH, *HOLDER = sys.argv[1:]
URL = f"https://{HOST}/"
TLS = ssl.create_default_context(cafile="ca.pem")
# All times are in seconds. LIMIT is longer than the time for which Linux tries to connect to one address.
# STALL is longer than a request takes on a busy machine.
BEFORE, AFTER, STALL, LIMIT = (5, 15, 5, 150) if HOLDER else (10, 180, 5, 150)
QUIET_BEFORE_CUT = 2
TARGET = {"delegation": 40, "provider": 90}.get(SETUP)
# The worst time for the cut: the resolver renews its answer just before the cluster removes the address.
RENEWAL_AFTER_CUT = {"delegation": -2, "provider": 8}.get(SETUP)
# Each new profile connects to a random one of the three nodes.
PROFILES_MAX = 40


class Attempt(NamedTuple):
    began: float
    wait: float
    error: str | None


class Chromium:
    """A browser with an open connection to CUT_ADDRESS, controlled with the DevTools protocol."""

    def __init__(self, protocol: str) -> None:
        # Naming another port permits QUIC with a private authority. Port 443 still uses Alt-Svc, and can fall back to TCP.
        quic = f"--origin-to-force-quic-on={HOST}:1" if protocol == "h3" else "--disable-quic"
        options = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking", "--remote-debugging-pipe", quic]
        options += [f"--user-data-dir={tempfile.mkdtemp()}", f"--ignore-certificate-errors-spki-list={KEY_HASH}"]
        start = f'chromium "$@" 3<&0 4>&1 > chromium-{protocol}.log 2>&1 | stdbuf -oL tr "\\0" "\\n"'
        self.process = subprocess.Popen(["sh", "-c", start, "sh", *options], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.replies: Queue[Any] = Queue()
        self.last_id, self.connection, self.expected = 0, ("", ""), (protocol, CUT_ADDRESS)
        Thread(target=self.read_messages, daemon=True).start()
        for _ in range(PROFILES_MAX):
            profile = self.call("Target.createBrowserContext", {})
            tab = self.call("Target.createTarget", {"url": "about:blank", **profile})
            self.session = self.call("Target.attachToTarget", {"flatten": True, **tab})
            self.call("Network.enable", {}, **self.session)
            for _ in range(3):
                self.load()
            if self.connection == self.expected:
                return
            self.call("Target.disposeBrowserContext", profile)
        sys.exit(f"error: {SETUP}: Chromium uses {self.connection} instead of {self.expected}")

    def read_messages(self) -> None:
        for message in map(json.loads, self.process.stdout or []):
            self.replies.put(message)

    def receive(self, matches: Callable[[Any], bool]) -> Any:
        end = time.monotonic() + LIMIT
        while not matches(message := self.replies.get(timeout=max(0, end - time.monotonic()))):
            pass
        return message

    def send(self, method: str, parameters: dict[str, Any], **session: str) -> None:
        self.last_id += 1
        print(json.dumps({"id": self.last_id, "method": method, "params": parameters, **session}), end="\0", file=self.process.stdin, flush=True)

    def call(self, method: str, parameters: dict[str, Any], **session: str) -> Any:
        self.send(method, parameters, **session)
        return self.receive(lambda message: message.get("id") == self.last_id)["result"]

    def load(self) -> None:
        self.send("Page.navigate", {"url": f"{URL}?{self.last_id}"}, **self.session)
        event = self.receive(ends_navigation)["params"]
        if "errorText" in event or event["response"]["status"] != 200:
            raise OSError(event.get("errorText") or event["response"]["status"])
        self.connection = (event["response"]["protocol"], event["response"]["remoteIPAddress"])


def ends_navigation(message: Any) -> bool:
    is_end = message.get("method") in ("Network.responseReceived", "Network.loadingFailed")
    return is_end and message["params"]["type"] == "Document" and not message["params"].get("canceled")


def run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=LIMIT).stdout


def measure(request: Callable[[], object], cut: float, concurrent: bool) -> list[Attempt]:
    """Starts an attempt every second if `concurrent`, or else one or two seconds after the end of the previous one."""

    def attempt() -> Attempt:
        began, error = time.monotonic(), None
        try:
            request()
        except (OSError, HTTPException, subprocess.SubprocessError, Empty) as failure:
            error = str(failure) or "no response"
        return Attempt(round(began - cut, 1), round(time.monotonic() - began, 1), error)

    attempts = []
    with ThreadPoolExecutor(BEFORE + AFTER) as pool:
        while time.monotonic() < cut + AFTER:
            # No move of an address helps a request that only waits for its response.
            if HOLDER and 0 < (until_cut := cut - time.monotonic()) < QUIET_BEFORE_CUT:
                time.sleep(until_cut + 0.2)
            attempts.append(pool.submit(attempt))
            if not concurrent:
                attempts[-1].result()
            time.sleep(1 if concurrent or HOLDER else 2)
    return [future.result() for future in attempts]


def summarize(attempts: list[Attempt]) -> dict[str, Any]:
    after = [attempt for attempt in attempts if attempt.began + attempt.wait >= 0]
    stalled = [attempt for attempt in after if attempt.error or attempt.wait > STALL]
    return {
        "longest_before_s": max((attempt.wait for attempt in attempts if attempt not in after), default=None),
        "longest_s": max(attempt.wait for attempt in after),
        "continued_s": min((round(attempt.began + attempt.wait, 1) for attempt in after if attempt.began > 0 and not attempt.error), default=LIMIT),
        "attempts": len(after),
        "stalled": len(stalled),
        "stalled_percent": round(100 * len(stalled) / len(after)),
        "failed": sum(attempt.error is not None for attempt in after),
        "last_stall_s": stalled[-1].began if stalled else None,
    }


def choose_cut_time() -> float:
    if RENEWAL_AFTER_CUT is None:
        return time.monotonic() + BEFORE
    for _ in range(LIMIT):
        delay = int(run("dig", "+noall", "+answer", HOST).split()[1]) - RENEWAL_AFTER_CUT
        if delay >= BEFORE:
            return time.monotonic() + delay
        time.sleep(1)
    sys.exit(f"error: {SETUP}: the TTL of {HOST} is too short")


def cut_host() -> None:
    if HOLDER:
        run("ip", "-n", "internet", "link", "set", HOLDER[0], "nomaster")
    else:
        rules = f"type filter hook forward priority 0; ip saddr {CUT_ADDRESS} drop; ip daddr {CUT_ADDRESS} drop;"
        run("ip", "netns", "exec", "internet", "nft", f"table ip cut {{ chain through {{ {rules} }}; }}")


def main() -> None:
    protocols = ("h2",) if SETUP == "keepalived" else ("h2", "h3")
    browsers = {f"chromium-{protocol}": Chromium(protocol) for protocol in protocols}
    scripts: dict[str, Callable[[], object]] = {
        "curl": lambda: run("curl", "--fail", "--cacert", "ca.pem", URL),
        "python": lambda: urllib.request.urlopen(URL, timeout=LIMIT, context=TLS).read(),
    }
    cut = choose_cut_time()
    with ThreadPoolExecutor() as pool:
        runs = {name: pool.submit(measure, browser.load, cut, concurrent=False) for name, browser in browsers.items()}
        runs |= {name: pool.submit(measure, request, cut, concurrent=True) for name, request in scripts.items()}
        time.sleep(cut - time.monotonic())
        cut_host()
        if any(browser.connection != browser.expected for browser in browsers.values()):
            sys.exit(f"error: {SETUP}: Chromium changed its connection before the cut")
        print(f"{SETUP}: cut off {CUT_ADDRESS}, to which Chromium is connected", flush=True)
    attempts = {name: future.result() for name, future in runs.items()}
    clients = {name: summarize(attempts[name]) for name in attempts}
    for name, browser in browsers.items():
        clients[name]["last_protocol"] = browser.connection[0]
        browser.send("Browser.close", {})
    for name, figures in clients.items():
        print(f"{SETUP:10} {name:11}", *(f"{key}={value}" for key, value in figures.items()))
    ok = TARGET is None or all((clients[name]["last_stall_s"] or 0) <= TARGET for name in scripts)
    if not ok:
        print(f"FAIL {SETUP}: a new connection stalled more than {TARGET} s after the cut")
    Path("attempts.json").write_text(json.dumps(attempts))
    Path("result.json").write_text(json.dumps({"setup": SETUP, "clients": clients, "target_s": TARGET, "ok": ok}))


main()
