"""Images, migration and replication between real daemons that lack TCP paths."""

from __future__ import annotations

import os
import subprocess
from contextlib import aclosing

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError, Reason
from blixard.model.standby import Protect
from blixard.model.transfer import Carrier, Transfer, TransferPhase
from blixard.model.transport import PathKind
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.network.nat import Nat, missing_prerequisite
from tests.support.relay.nat_cluster import NatCluster, nat_cluster

pytestmark = [
    pytest.mark.programs,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]

IMAGE_BYTES = 4 << 20


async def wait_missing_paths(cluster: NatCluster, **expected: tuple[str, ...]) -> None:
    async def check(client: AsyncClient) -> bool:
        members = (await client.members()).members
        return {member.name: member.no_tcp_path_to for member in members} == expected

    for name in expected:
        await cluster.until(name, check)


async def import_image(cluster: NatCluster, node: str) -> None:
    file = cluster.root / "disk.raw"
    file.write_bytes(os.urandom(IMAGE_BYTES))
    async with cluster.client(node) as client:
        await client.upload_image(file, "disk", "1")


async def finished_transfer(client: AsyncClient, node: str) -> Transfer | None:
    transfers = (await client.image_transfers("disk", version="1", node=node)).transfers
    return next((item for item in transfers if item.phase is TransferPhase.DONE), None)


async def prefetch(cluster: NatCluster, node: str) -> dict[str, Carrier]:
    """Fetch the image to a node, and return the carrier of each source that delivered."""
    async with cluster.client(node) as client:
        await client.prefetch_image("disk", "1", [node])
    transfer = await cluster.until(node, lambda client: finished_transfer(client, node))
    return {source.node: source.carrier for source in transfer.sources if source.bytes}


async def create(client: AsyncClient, name: str, node: str, copies: int = 0) -> None:
    spec = VmSpec(name=name, image="disk:1", memory_mib=128, protect=Protect(copies=copies))
    await client.create_vm(spec, power=Power.RUNNING, on_node=node)
    await client.wait_vm(name, [WaitCondition.RUNNING])


async def test_images_and_vms_use_the_paths_that_exist() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        await cluster.add("home1", Nat.SYMMETRIC, relay)
        await cluster.add("public", Nat.NONE, relay)
        await cluster.add("home2", cluster.network.add_neighbor(cluster.hosts["home1"]), relay)
        await wait_missing_paths(cluster, home1=(), home2=(), public=("home1", "home2"))
        await import_image(cluster, "home1")
        assert await prefetch(cluster, "public") == {"home1": Carrier.LANE}, "a reverse channel"

        async with cluster.client("public") as client:
            await create(client, "db", "home1", copies=2)
            await create(client, "app", "home1")
            # Only the plan is checked, because the fake backend cannot migrate between processes.
            planned = await client.migrate_vm("app", dry_run=True)
            assert planned.target == "home2", "the VM can return from there"
            await create(client, "web", "public")
            for refused in (
                lambda: client.migrate_vm("web", "home1"),
                lambda: client.migrate_vm("web", "home1", offline=True),
                lambda: client.drain_node("public"),
                lambda: create(client, "mail", "public", copies=1),
            ):
                with pytest.raises(BlixardError) as caught:
                    await refused()
                assert caught.value.reason == Reason.NO_DIRECT_PATH

        async def has_replicas(client: AsyncClient) -> bool:
            protection = (await client.vm("db")).status.protection
            replicas = () if protection is None else protection.copies
            return {copy.node for copy in replicas if copy.taken_at_ms} == {"home2", "public"}

        await cluster.until("public", has_replicas)


@pytest.mark.parametrize(
    ("nat", "path"), [(Nat.SYMMETRIC, PathKind.RELAY), (Nat.PORT_RESTRICTED, PathKind.DIRECT)]
)
async def test_raft_keeps_working_while_an_image_fills_the_path(nat: Nat, path: PathKind) -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        for name in ("n1", "n2"):
            await cluster.add(name, nat, relay)
        await cluster.wait_voters("n1", 2)
        await cluster.wait_path("n1", "n2", path)
        await wait_missing_paths(cluster, n1=("n2",), n2=("n1",))
        await import_image(cluster, "n1")
        shape = "tc qdisc add dev eth0 root tbf rate 1mbit burst 8kb latency 100ms"
        subprocess.run(cluster.hosts["n1"].command(*shape.split()), check=True)

        async with cluster.client("n1") as client, cluster.client("n2") as receiver:
            await client.prefetch_image("disk", "1", ["n2"])
            commits = 0
            while not (transfer := await finished_transfer(receiver, "n2")):
                await client.create_enrolment()  # needs both voters
                assert (await receiver.members()).leader == "n1"
                commits += 1
        assert [source.carrier for source in transfer.sources] == [Carrier.QUIC]
        assert commits >= 10, "commits waited for the image"


async def test_calls_that_stream_data_work_through_the_relay() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        for name in ("n1", "n2"):
            (store := cluster.root / "store").mkdir(exist_ok=True)
            await cluster.add(name, Nat.SYMMETRIC, relay, {"backup.stores": f"nas={store}"})
        await wait_missing_paths(cluster, n1=("n2",), n2=("n1",))
        await import_image(cluster, "n2")
        async with cluster.client("n1") as client:
            await client.export_image("disk", "1", cluster.root / "exported")
            assert (cluster.root / "exported").read_bytes() == (
                cluster.root / "disk.raw"
            ).read_bytes()
            await create(client, "web", "n2")
            async with aclosing(client.console("web", follow=True)) as output:
                assert await anext(output)
            await client.clone_vm("web", VmSpec(name="web2"), power=Power.RUNNING)
            await client.wait_vm("web2", [WaitCondition.RUNNING])
            await client.init_vm_backup_store("nas")
            await client.backup_vm("web")
            await client.restore_vm("web", node="n1", new_name="moved")
            assert (await client.vm("moved")).node == "n1"
