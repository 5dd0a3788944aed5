#!/usr/bin/env python3
"""Draws docs/images/speed.svg from benches/results/visitor.json, the last line of scripts/bench/visitor.sh. With --check, fails if it differs."""
import json
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RESULT = ROOT / "benches/results/visitor.json"
CHART = ROOT / "docs/images/speed.svg"
LOADS = {"HTTP/1.1, 1 KiB": "Responses of 1 KiB", "HTTP/1.1, 1 MiB": "Responses of 1 MiB"}
OWN = "Pangolin Cluster"
GROUPS = {
    "Public application": {
        "public": OWN,
        "wireguard": f"{OWN}, only WireGuard",
        "ssh": "nginx, ssh -R",
        "rathole": "nginx, rathole",
        "wireguard-go": "nginx, wireguard-go",
    },
    "With a sign-in": {
        "connector": OWN,
        "oauth2-ssh": "nginx, oauth2-proxy, ssh -R",
        "oauth2-rathole": "nginx, oauth2-proxy, rathole",
    },
}
WIDTH, LABELS, COLUMN, LONGEST_BAR, ROW = 880, 270, 305, 225, 26


def draw_row(top: int, system: str, label: str, rates: list[dict[str, float]]) -> list[str]:
    colour = "#b4480b" if label.startswith(OWN) else "#9aa5b1"
    parts = [f'<text x="32" y="{top + 14}">{label}</text>']
    for column, medians in enumerate(rates):
        left, length = LABELS + column * COLUMN, round(LONGEST_BAR * medians[system] / max(medians.values()))
        parts.append(f'<rect x="{left}" y="{top}" width="{length}" height="18" rx="3" fill="{colour}"/>')
        parts.append(f'<text x="{left + length + 6}" y="{top + 14}">{medians[system]:,.0f}</text>')
    return parts


def draw(rates: list[dict[str, float]]) -> str:
    parts = ['<text x="20" y="32" font-weight="bold">Requests per second</text>']
    parts += [f'<text x="{LABELS + column * COLUMN}" y="32" font-weight="bold">{title}</text>' for column, title in enumerate(LOADS.values())]
    top = 48
    for group, systems in GROUPS.items():
        parts.append(f'<text x="20" y="{top + 16}" fill="#48545f" font-style="italic">{group}</text>')
        for row, (system, label) in enumerate(systems.items(), start=1):
            parts += draw_row(top + row * ROW, system, label, rates)
        top += (len(systems) + 1) * ROW + 8
    return "\n".join([
        (f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{top + 8}" viewBox="0 0 {WIDTH} {top + 8}" role="img"'
         ' font-family="system-ui, \'DejaVu Sans\', sans-serif" font-size="13" fill="#1f2933">'),
        "<title>Requests per second from a visitor through a tunnel to an application</title>",
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{top + 7}" rx="10" fill="#f8f9fa" stroke="#9aa5b1"/>',
        *parts,
        "</svg>\n",
    ])


def main() -> None:
    results = json.loads(RESULT.read_text())["results"]
    rates = {result["load"]: result["medians"] for result in results if result["figure"] == "per_second"}
    # The bar of rathole shows the faster of its transports.
    for medians in (rates[load] for load in LOADS):
        medians["rathole"] = max(medians["rathole"], medians.get("rathole-tls", 0))
    chart = draw([rates[load] for load in LOADS])
    if sys.argv[1:] != ["--check"]:
        CHART.write_text(chart)
    elif CHART.read_text() != chart:
        sys.exit("error: docs/images/speed.svg is outdated: run scripts/bench/chart.py")


if __name__ == "__main__":
    main()
