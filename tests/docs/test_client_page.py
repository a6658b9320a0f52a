"""The examples of docs/reference/python-client.md run as they stand, against an in-process node."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client import AsyncClient, Client
from blixard.client.address import DEFAULT_ENDPOINT, parse_all
from blixard.model import requests as r
from blixard.transport.http.server import HttpServer
from tests.support import replies
from tests.support.api_node import BOOT_LOG, api_node

REFERENCE = Path(__file__).parents[2] / "docs/reference"
PAGE = (REFERENCE / "python-client.md").read_text()
EXAMPLES = re.findall(r"^```python\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
PRINTED = (
    "('10.0.2.15',)\nweb1 running\n",
    f"1\n{BOOT_LOG.decode()}",
    "preparing 0\ntransferring 314572800\nswitching 1258291200\ncompleting 1258291200\n"
    "completed 1258291200\n",
    "name there is no VM nope\n",
)


@pytest.fixture
async def endpoint(tmp_path: Path) -> AsyncIterator[str]:
    async with api_node(tmp_path / "node") as node:
        await node.add_image("debian", "13.1")
        node.answer("MigrateVm", r.MigrateVmReply(operation=replies.migration()))
        node.answer("FollowOperation", *replies.migration_updates(replies.migration()))
        server = HttpServer(node)
        await server.listen_unix(tmp_path / "api.sock")
        yield f"unix://{tmp_path}/api.sock"
        await server.close(grace_seconds=0.0)


async def test_the_examples_run(endpoint: str) -> None:
    assert len(EXAMPLES) == len(PRINTED)
    for example, printed in zip(EXAMPLES, PRINTED, strict=True):
        code = example.replace("Client(timeout", f"Client({endpoint!r}, timeout")
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-W", "error", "-c", code.replace(DEFAULT_ENDPOINT, endpoint)),
            env={**os.environ, "BLIXARD_ENDPOINT": endpoint},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await process.communicate()
        assert (out.decode(), err.decode()) == (printed, "")


def test_the_documented_endpoints_are_valid() -> None:
    page = (REFERENCE / "cli-usage.md").read_text()
    table = page[page.index("| endpoint |") : page.index("The Python client accepts")]
    found = re.findall(r"`([a-z+]+:[^`]*)`", table)
    assert len(parse_all(found)) == len(found) == 10


def test_both_clients_have_the_same_methods() -> None:
    def public(kind: type) -> set[str]:
        return {name for name in dir(kind) if not name.startswith("_")}

    assert public(AsyncClient) == public(Client)
