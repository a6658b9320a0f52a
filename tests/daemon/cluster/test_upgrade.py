"""A cluster of the last release is upgraded node by node while it serves requests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.model.replicated.commands import FEATURE_LEVEL, OLDEST_SERVED_LEVEL
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.load import Load
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import is_unavailable, until
from tests.system.compatibility.version import RELEASES
from tests.system.linearizable.vms import IMAGE, prepare


class VmLoad(Load):
    """A load in which each client also updates its own VM."""

    async def set_up(self, client: AsyncClient, number: int) -> None:
        """See Load."""
        spec = VmSpec(name=f"vm{number}", image=":".join(IMAGE))
        await client.create_vm(spec, power=Power.RUNNING)

    async def run_round(
        self, writer: AsyncClient, other: AsyncClient, number: int, mark: str
    ) -> None:
        """See Load."""
        changed = await writer.update_vm(VmSpec(name=f"vm{number}", description=mark))
        seen = await other.vm(f"vm{number}")
        assert (seen.spec.description, seen.revision) == (mark, changed.revision)
        await super().run_round(writer, other, number, mark)

    async def check(self, client: AsyncClient) -> None:
        """See Load."""
        await super().check(client)
        tokens = {token.name for token in await client.tokens()}
        for vm in await client.list_vms():
            assert vm.spec.description in tokens, "the VM's last change was acknowledged"
            await client.wait_vm(vm.spec.name, [WaitCondition.RUNNING])


async def upgrade(cluster: Cluster, name: str, load: Load) -> None:
    """Upgrade one node as a package upgrade would, while the other nodes serve requests."""
    daemon = cluster.daemons[name]
    load.targets.remove(name)
    assert await asyncio.to_thread(daemon.stop) == 0
    await load.wait_for_rounds()
    daemon.program = ROOT
    await asyncio.to_thread(daemon.start)
    await cluster.wait_converged()
    load.targets.append(name)
    await load.wait_for_rounds()


async def level(cluster: Cluster, name: str) -> int:
    async with AsyncClient(cluster.endpoint(name)) as client:
        return (await client.members()).level


async def states(cluster: Cluster, directory: Path) -> set[bytes]:
    """Return the distinct replicated states of the nodes."""
    found = set()
    for name in cluster.names:
        async with AsyncClient(cluster.endpoint(name)) as client:
            file = directory / f"{name}.state"
            await client.backup_state(file, overwrite=True)
            found.add(file.read_bytes())
    return found


@pytest.mark.long
async def test_a_cluster_is_upgraded_node_by_node_under_load(tmp_path: Path) -> None:
    earlier = extract_version(RELEASES[-1].commit, tmp_path / "earlier")
    # Frequent snapshots make each version read snapshots that the other version wrote.
    settings = {"consensus.snapshot_every_entries": "100"}
    with scratch_directory() as root:
        async with Cluster(root, program=earlier, settings=settings) as cluster:
            await prepare(cluster, root)
            first, second, last = cluster.names
            transports = {
                name: open_wire(parse(at), Credentials()) for name, at in cluster.endpoints.items()
            }
            async with VmLoad(transports) as load:
                await load.wait_for_rounds()
                await upgrade(cluster, first, load)
                async with AsyncClient(cluster.endpoint(first)) as client:
                    await client.transfer_leadership(first)  # the new version leads the old version
                await load.wait_for_rounds()
                await upgrade(cluster, second, load)
                assert await level(cluster, first) == OLDEST_SERVED_LEVEL
                await upgrade(cluster, last, load)

                async def activated() -> bool:
                    return await level(cluster, last) == FEATURE_LEVEL

                await until(activated, ignore=is_unavailable)
                await load.wait_for_rounds()

            async with AsyncClient(cluster.endpoint(last)) as client:
                await load.check(client)
            await until(states_match(cluster, tmp_path), ignore=is_unavailable)


def states_match(cluster: Cluster, directory: Path) -> Callable[[], Awaitable[bool]]:
    """Return a check for `until`, because a node may not have applied the last change yet."""

    async def same() -> bool:
        return len(await states(cluster, directory)) == 1

    return same
