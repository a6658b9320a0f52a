"""VM placement with two daemons and the CLI."""

from __future__ import annotations

import pytest

from tests.daemon.migration.test_migration import MIB
from tests.support.clusters.operated import OperatedCluster

pytestmark = pytest.mark.slow


async def test_anti_affinity_places_vms_on_different_nodes(new_cluster: OperatedCluster) -> None:
    async def run(*arguments: str) -> tuple[int, str]:
        result = await new_cluster.command(*arguments, node="node2")
        return result.returncode, result.stdout + result.stderr

    await new_cluster.start_voters(2)
    disk = new_cluster.root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    assert (await run("image", "import", str(disk), "--name", "tiny", "--version", "1"))[0] == 0
    create = ("vm", "create", "--image", "tiny:1", "--memory", "64MiB", "--apart", "web")
    for name in ("web1", "web2"):
        assert (await run(*create, name))[0] == 0
    nodes = {name: await run("vm", "show", name) for name in ("web1", "web2")}
    assert sorted(item for _, out in nodes.values() for item in _field(out, "node")) == [
        "node1",
        "node2",
    ]
    code, output = await run(*create, "web3", "--dry-run")
    assert (code, "placement.apart web keeps VM web3 off node node1, which has web" in output) == (
        1,
        True,
    )
    code, output = await run(*create[:-2], "web3", "--dry-run", "--node", "node1")
    assert (code, output.splitlines()[0]) == (0, "web3 would be created on node1")
    code, output = await run("vm", "migrate", "web1")
    assert (code, "placement.apart web keeps VM web1 off node" in output) == (1, True)
    assert (await run("vm", "update", "web1", "--anywhere", "--home", "node2"))[0] == 0
    assert _field((await run("vm", "show", "web1"))[1], "home") == ["node2"]


def _field(shown: str, name: str) -> list[str]:
    rows = (line.split(maxsplit=1) for line in shown.splitlines())
    return [value for key, value in rows if key == name]
