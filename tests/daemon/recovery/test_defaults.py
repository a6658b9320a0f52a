"""Commands whose plain form must not do harm, or report a success that has not happened."""

from __future__ import annotations

import asyncio

import pytest

from blixard.reconcile.host.autostart_loop import AutostartLoop
from tests.support.clusters.operated import OperatedCluster


async def test_a_volume_is_detached_only_on_request(cluster: OperatedCluster) -> None:
    def volumes() -> list[str]:
        return [disk.volume for disk in cluster.vm("db").spec.disks]

    await cluster.add_vm("db")
    await cluster.run("volume resize db-data --size 2MiB")
    asked = await cluster.command("vm", "update", "db", "--volume", "log,size=1MiB")
    assert asked.returncode and "Detach db-data from VM db" in asked.stderr
    assert volumes() == ["db-data"]
    for option, expected in (
        ("--add-volume log,size=1MiB", ["db-data", "log"]),
        ("--add-volume log,size=1MiB", ["db-data", "log"]),
        ("--volume db-data --volume log --volume tmp,size=1MiB", ["db-data", "log", "tmp"]),
        ("--remove-volume log", ["db-data", "tmp"]),
        ("--volume tmp --yes", ["tmp"]),
    ):
        result = await cluster.command("vm", "update", "db", *option.split())
        assert (result.returncode, volumes()) == (0, expected), result.stderr


@pytest.mark.parametrize("node", ["node1", "node2"])
async def test_a_start_ignores_the_report_from_before_a_boot(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch, node: str
) -> None:
    if node != "node1":
        await cluster.add_hosts(node)
    await cluster.add_vm("db", "--autostart never", node=node)
    generation = cluster.vm("db").power_generation
    await cluster.run("vm start db")
    assert cluster.vm("db").power_generation == generation

    await cluster[node].power_off()
    may_continue = asyncio.Event()
    monkeypatch.setattr(AutostartLoop, "_wait_for_quorum", lambda self: may_continue.wait())
    await cluster[node].start()
    assert "db is starting" in await cluster.run("vm start db --no-wait")
    may_continue.set()
    await cluster.run("vm wait db")
    assert cluster.vm("db").uuid in cluster[node].guest_devices()
