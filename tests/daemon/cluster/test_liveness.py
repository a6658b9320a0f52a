"""How the remaining nodes report a dead host and its VMs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, Vm, VmSpec, VmState, WaitCondition
from tests.support.clusters.daemons import TIMEOUT_SECONDS, Cluster
from tests.support.programs.daemon import AFTER_IMPORTS, scratch_directory

pytestmark = pytest.mark.slow
NO_LIBVIRT = {"vm.backend": "libvirt", "vm.libvirt_uri": "qemu:///system?socket=/nonexistent/s"}
FAST_FAILURE_DETECTION = f"""{AFTER_IMPORTS}
from blixard.reconcile.cluster import liveness_loop

liveness_loop.PROBE_SECONDS, liveness_loop.UNREACHABLE_SECONDS = 0.2, 1.0
"""


async def wait_for_state(client: AsyncClient, state: VmState) -> Vm:
    """Wait until web1 is reported in the given state, and return the VM."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while (vm := await client.vm("web1")).status.state is not state:
            await asyncio.sleep(0.1)  # VM status is polled
    return vm


async def unreachable_error(work: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError, match="node n3 has been unreachable since 20") as caught:
        await work
    return caught.value


async def test_vms_of_a_dead_host_are_unknown_and_requests_report_why(tmp_path: Path) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(b"\1" * 2**20)
    with scratch_directory() as root:
        async with Cluster(root, prelude=FAST_FAILURE_DETECTION) as cluster:
            async with AsyncClient(cluster.endpoint("n3")) as client:
                await client.upload_image(disk, "disk", "1")
                spec = VmSpec(name="web1", image="disk:1")
                await client.create_vm(spec, power=Power.RUNNING, on_node="n3")
                await client.wait_vm("web1", [WaitCondition.RUNNING])
            await cluster.kill("n3")
            async with AsyncClient(cluster.endpoint("n1"), retry=NEVER) as client:
                vm = await wait_for_state(client, VmState.UNKNOWN)
                assert vm.status.message.startswith("node n3 has been unreachable since 20")
                assert vm.status.message.endswith("at the last report, the VM was running")
                assert (await client.status()).vms_running == 0

                assert (await client.stop_vm("web1")).power is Power.STOPPED, (
                    "the request is recorded"
                )
                waiting = client.wait_vm("web1", [WaitCondition.STOPPED], timeout_seconds=600)
                assert (await unreachable_error(waiting)).code is Code.FAILED_PRECONDITION
                spec = VmSpec(name="web2", image="disk:1")
                assert (
                    await unreachable_error(client.create_vm(spec, on_node="n3"))
                ).field == "on_node"
                execution = anext(client.exec_vm("web1", ["true"]))
                assert (await unreachable_error(execution)).code is Code.UNAVAILABLE

                await cluster.start_member("n3")
                await wait_for_state(client, VmState.STOPPED)


async def test_partitioned_node_reports_its_peers_as_unreachable() -> None:
    with scratch_directory() as root:
        async with Cluster(root) as cluster:
            cluster.network.split(["n1", "n2"], ["n3"])
            async with AsyncClient(cluster.endpoint("n3")) as client:
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    while (seen := await client.members()).leader:
                        await asyncio.sleep(0.1)  # until the node notices the partition
                states = {member.name: member.state for member in seen.members}
            assert states["n1"] is states["n2"] is MemberState.UNREACHABLE
            assert states["n3"] is MemberState.READY


async def test_leader_without_a_hypervisor_does_not_block_the_cluster() -> None:
    pytest.importorskip("libvirt")
    with scratch_directory() as root:
        async with Cluster(root) as cluster:
            await cluster.kill("n1")
            host = cluster.daemons["n1"]
            host.settings |= NO_LIBVIRT
            await asyncio.to_thread(host.launch)
            await asyncio.to_thread(host.wait_event, "waiting for the hypervisor")
            async with AsyncClient(cluster.endpoint("n2")) as client:
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    while (await client.members()).leader != "n1":
                        with suppress(BlixardError):  # n1 may have to catch up first
                            await client.transfer_leadership("n1")
                token, _ = await client.create_enrolment(role=MemberRole.LEARNER)
                assert token
                assert (await client.members()).leader == "n1"
            async with AsyncClient(cluster.endpoint("n1"), retry=NEVER) as client:
                assert not (await client.health()).healthy
