"""Parts of a node's configuration: its TOML text, its timing and its certificates."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

TICK_MS = 20


def timing(election_min_ms: int, no_quorum_after_ms: int) -> str:
    """Returns a `[timing]` table. Elections begin after `election_min_ms` to twice that time."""
    return f"[timing]\nelection_ticks = {election_min_ms // TICK_MS}\nno_quorum_after_ms = {no_quorum_after_ms}"


# Elections begin after 2 to 4 s, so that a loaded machine does not change the leader between two requests.
STEADY_LEADER = timing(election_min_ms=2000, no_quorum_after_ms=15_000)


def merged(table: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    return dict(table) | {
        key: merged(table.get(key) or {}, value) if isinstance(value, dict) else value
        for key, value in overrides.items()
    }


def as_toml(table: Mapping[str, Any], prefix: str = "") -> str:
    """Writes one setting in each line, and omits those that are `None`."""
    settings, tables = "", ""
    for key, value in table.items():
        name = prefix + key
        if isinstance(value, dict):
            tables += f"[{name}]\n{as_toml(value, f'{name}.')}"
        elif isinstance(value, list) and value and isinstance(value[0], dict):
            tables += "".join(f"[[{name}]]\n{as_toml(each, f'{name}.')}" for each in value)
        elif value is not None:
            settings += f"{key} = {json.dumps(value, ensure_ascii=False)}\n"
    return settings + tables


def make_certificates(folder: str | Path, cluster: str, nodes: int, days: int = 365) -> None:
    """Creates an authority and one certificate for each node, as described in docs/operating/certificates.md."""

    def openssl(line: str, *words: str) -> None:
        subprocess.run(["openssl", *line.split(), *words], cwd=folder, check=True, capture_output=True, timeout=60)

    openssl(
        f"req -x509 -newkey ed25519 -noenc -keyout ca.key -out ca.pem -days {days}"
        " -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign -subj",
        f"/CN=quorate {cluster}",
    )
    for node in range(nodes):
        name = f"node-{node}"
        openssl(f"req -newkey ed25519 -noenc -keyout {name}.key -out {name}.csr -subj", f"/CN=quorate node {node}")
        Path(folder, f"{name}.ext").write_text(
            f"subjectAltName=DNS:{name}.{cluster}.quorate.internal\n"
            "extendedKeyUsage=serverAuth,clientAuth\nbasicConstraints=CA:FALSE\n"
        )
        authority = "-CA ca.pem -CAkey ca.key -CAcreateserial"
        openssl(f"x509 -req -in {name}.csr {authority} -days {days} -extfile {name}.ext -out {name}.pem")
