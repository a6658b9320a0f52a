"""Upgrading the data and clusters of earlier versions to the current version."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import FEATURE_LEVEL, MEMBERS_LEVEL
from blixard.model.replicated.members import MemberRole
from blixard.model.tenant import DEFAULT
from blixard.model.vm import Power, Vm, VmSpec, WaitCondition
from blixard.security.peer_id import ensure_peer_key, id_of
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import free_address, join
from tests.support.clusters.daemons import TIMEOUT_SECONDS, Cluster
from tests.support.clusters.load import Load
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import is_unavailable, until
from tests.system.linearizable.vms import IMAGE, prepare

RELEASE = "833dc1959638d426c7e4c3fed1857644346a2647"
"""Version 0.2.0, which supports only single-node clusters."""
FIRST_CLUSTERS = "9319279ff329d80e86ce4153b57b83ec50057293"
"""An early commit whose daemons form clusters, at feature level 3."""
WITHOUT_PEER_IDS = "c377da54f801e95b280186d3b94133ddcdf5a69c"
"""Version 0.3.0."""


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
    earlier = extract_version(FIRST_CLUSTERS, tmp_path / "earlier")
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
                assert await level(cluster, first) == MEMBERS_LEVEL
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


@pytest.mark.slow
async def test_nodes_of_0_3_0_get_peer_ids_during_a_rolling_upgrade(tmp_path: Path) -> None:
    earlier = extract_version(WITHOUT_PEER_IDS, tmp_path / "earlier")
    with scratch_directory() as root:
        async with Cluster(root, size=1, agents=1, program=earlier) as cluster:

            async def upgrade_to_current(name: str) -> None:
                daemon = cluster.daemons[name]
                assert await asyncio.to_thread(daemon.stop) == 0
                daemon.program = ROOT
                await asyncio.to_thread(daemon.start)
                await cluster.wait_converged()

            def peer_id(name: str) -> str:
                return id_of(ensure_peer_key(cluster.daemons[name].data_dir / "pki"))

            async def wait_for_renewal(peer_id: str) -> None:
                """Renewal succeeds as soon as the agent has reconnected to the voter."""
                async with AsyncClient(cluster.endpoint("a1")) as agent:

                    async def renewed() -> bool:
                        try:
                            return (await agent.renew_certificate()).peer_id == peer_id
                        except BlixardError as error:
                            if error.code is not Code.FAILED_PRECONDITION:
                                raise
                            return False  # the agent cannot reach the voter yet

                    await until(renewed, ignore=is_unavailable)

            await upgrade_to_current("a1")
            await wait_for_renewal("")  # the old voter does not support peer IDs
            await upgrade_to_current("n1")
            async with AsyncClient(cluster.endpoint("n1")) as voter:
                assert (await voter.member_certificate()).peer_id == peer_id("n1")
            await wait_for_renewal(peer_id("a1"))


def without_new_fields(vm: Vm) -> Vm:
    """Normalize the fields that earlier versions do not report."""
    return replace(
        vm, tenant=vm.tenant or DEFAULT, status=replace(vm.status, machine="", backup=None)
    )


async def all_resources(client: AsyncClient) -> tuple[object, ...]:
    """Return the cluster's resources. Those of earlier versions belong to the default tenant."""
    return (
        [without_new_fields(vm) for vm in await client.list_vms()],
        [
            replace(image, tenant=image.tenant or DEFAULT, revision=0)
            for image in await client.images()
        ],
        await client.tokens(),
        [replace(volume, tenant=volume.tenant or DEFAULT) for volume in await client.volumes()],
    )


@pytest.mark.slow
async def test_node_of_0_2_0_is_upgraded_and_other_nodes_join_it(
    daemons: Daemons, tmp_path: Path
) -> None:
    earlier = extract_version(RELEASE, tmp_path / "earlier")
    daemon = daemons(program=earlier, settings={"cluster.bind_address": None})
    await asyncio.to_thread(daemon.start)
    disk = tmp_path / "base.raw"
    disk.write_bytes(b"boot" * 2**18)
    async with AsyncClient(daemon.endpoint) as client:
        await client.upload_image(disk, *IMAGE)
        image = ":".join(IMAGE)
        await client.create_volume("data", 16)
        await client.volume("data", wait_seconds=TIMEOUT_SECONDS)
        with_user_data = VmSpec(name="web", image=image, user_data="#cloud-config\n")
        await client.create_vm(with_user_data, power=Power.RUNNING)
        await client.create_vm(VmSpec(name="off", image=image), power=Power.STOPPED)
        await client.wait_vm("web", [WaitCondition.RUNNING])
        await client.wait_vm("off", [WaitCondition.STOPPED])
        token = await client.create_token("ci", Role.ADMIN)
        before = await all_resources(client)
    assert await asyncio.to_thread(daemon.stop) == 0

    daemon.program = ROOT
    daemon.settings["cluster.bind_address"] = free_address()
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.https_endpoint, token=token, ca_file=daemon.ca_file) as client:
        assert await all_resources(client) == before

    joining = daemons(name="n2", settings={"cluster.bind_address": free_address()})
    await asyncio.to_thread(joining.start)
    await join(daemon, joining, MemberRole.VOTER)
    async with AsyncClient(joining.endpoint) as client:
        assert await all_resources(client) == before

        async def both_vote() -> bool:
            return [member.votes for member in (await client.members()).members] == [True, True]

        await until(both_vote, ignore=is_unavailable)
        await client.update_vm(VmSpec(name="web", description="changed by the other"))
