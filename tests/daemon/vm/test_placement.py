"""Where VMs go, on two daemons and from the command line."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.daemon.migration.test_migration import MIB, command, root

pytestmark = pytest.mark.slow
__all__ = ["root"]


async def test_vms_that_are_apart(root: Path) -> None:
    async def run(*words: str) -> tuple[int, str]:
        ran = await asyncio.to_thread(command, f"unix://{root}/node2/api.sock", *words)
        return ran.returncode, ran.stdout + ran.stderr

    disk = root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    assert (await run("image", "import", str(disk), "--name", "tiny", "--version", "1"))[0] == 0
    create = ("vm", "create", "--image", "tiny:1", "--memory", "64MiB", "--apart", "web")
    for name in ("web1", "web2"):
        assert (await run(*create, name))[0] == 0
    nodes = {name: await run("vm", "show", name) for name in ("web1", "web2")}
    assert sorted(one for _, out in nodes.values() for one in _field(out, "node")) == [
        "node1",
        "node2",
    ]
    code, said = await run(*create, "web3", "--dry-run")
    assert (code, "placement.apart web keeps VM web3 off node node1, which has web" in said) == (
        1,
        True,
    )
    code, said = await run(*create[:-2], "web3", "--dry-run", "--node", "node1")
    assert (code, said.splitlines()[0]) == (0, "web3 would be created on node1")
    code, said = await run("vm", "migrate", "web1")
    assert (code, "placement.apart web keeps VM web1 off node" in said) == (1, True)
    assert (await run("vm", "update", "web1", "--anywhere", "--home", "node2"))[0] == 0
    assert _field((await run("vm", "show", "web1"))[1], "home") == ["node2"]


def _field(shown: str, name: str) -> list[str]:
    rows = (line.split(maxsplit=1) for line in shown.splitlines())
    return [value for key, value in rows if key == name]
