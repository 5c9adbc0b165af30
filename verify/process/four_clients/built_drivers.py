"""Builds the drivers for TypeScript and Go. Each function returns the driver's command."""

import shutil
from pathlib import Path

import client_copies
from drivers import plant

HERE = Path(__file__).resolve().parent


def typescript(scratch: str, planted: bool) -> list[str]:
    """The planted bug gives each attempt its own idempotency key."""
    client = client_copies.copy("typescript", scratch)
    if planted:
        plant(client / "src/transport.ts", "key && JSON.stringify(key)", "key && JSON.stringify(automaticKey())")
    shutil.copy(HERE / "typescript/driver.ts", client / "examples")
    client_copies.build_typescript(client)
    return ["node", str(client / "dist/examples/driver.js")]


def go(scratch: str, planted: bool) -> list[str]:
    """The planted bug commits a function's writes without comparing the keys that it has read."""
    client = client_copies.copy("go", scratch)
    if planted:
        plant(client / "transaction.go", "return tx.guard(Unchanged(item.Key, item.ModRevision))", "return nil")
    shutil.copytree(HERE / "go", client / "driver")
    return ["env", "GORACE=halt_on_error=1 atexit_sleep_ms=0", client_copies.build_go(client / "driver")]
