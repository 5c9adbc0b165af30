"""Runs every program of the README as written, against a cluster on other ports than the defaults."""

import pathlib
import re

import pytest
from harness.cluster import Cluster
from pages import printed, programs

PROGRAMS = programs(pathlib.Path(__file__).parents[1] / "README.md")
PRINTS = {
    "first_program": r"True \d+ [23]\n",
    "keys": r"1\.0842 \d+ 0\nsomebody was faster: revision \d+\nprice/EURUSD 1\.0842\n",
    "tuples": r"\[10, 9\]\n",
    "function": r"True\n",
    "transaction": r"True\nFalse 70\n",
    "fallback": r"3 current\n",
    "batches": r"\['post/7', 'post/8'\] Bob 1\n",
    "lock": r"",
    "election": r"10\.0\.0\.1 True\n",
    "watch": r"\d+ \[\('put', 'user/ann'\)\]\n",
    "mirror": r"10\.0\.0\.7 True\n",
    "counter": r"5\n",
    "streams": r"42\n",
    "jobs": r"mail to ann\n",
    "durable": r"tea to Oslo\n",
    "degrade": r"7\ncommitted: 29\n",
    "asyncio": r"\['n/0', .*'n/9'\]\n",
}


@pytest.mark.parametrize(("program", "prints"), list(zip(PROGRAMS, PRINTS.values(), strict=True)), ids=list(PRINTS))
def test_a_program_of_the_readme(program: str, prints: str, cluster: Cluster) -> None:
    moved = re.sub(r"127\.0\.0\.1:740(\d)", lambda port: f"127.0.0.1:{cluster.base + int(port[1])}", program)
    said = printed("-c", moved, QUORATE_ENDPOINTS=cluster.address(cluster.entry_node))
    assert re.fullmatch(prints, said), said
