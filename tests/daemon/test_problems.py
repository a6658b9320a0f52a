"""The list of problems on real daemons that fail, with the advised commands run as given."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolSpec
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.programs.command import run_command
from tests.support.programs.daemon import scratch_directory
from tests.support.remedies import FAST_FAILURE_DETECTION, advised_commands, find
from tests.support.waiting import until, wait_until
from tests.support.web.cluster import WebCluster, web_cluster

pytestmark = [pytest.mark.programs, pytest.mark.slow]

EVERY_CERTIFICATE_EXPIRES = """
import blixard.services.problems.certificates as certificates
certificates.NODE_WARNING_DAYS = 400
"""


@pytest.fixture
def cluster() -> Iterator[WebCluster]:
    prelude = FAST_FAILURE_DETECTION + EVERY_CERTIFICATE_EXPIRES
    with web_cluster(filled=False, prelude=prelude) as started:
        (started.root / "disk.img").write_bytes(b"x" * 65536)
        started.client.upload_image(started.root / "disk.img", "tiny", "1")
        (path := started.root / "nas").mkdir()
        nas = PoolSpec(name="nas", path=str(path), shared=True, plain_directory=True)
        started.client.set_pool(nas)
        wait_until(lambda: not any(node.problem for node in started.client.pool("nas").nodes))
        yield started


def follow_remedy(cluster: WebCluster, kind: str, subject: str, *, clears: bool = True) -> None:
    def listed() -> object:
        return find(cluster.client.problems().problems, kind, subject)

    commands = advised_commands(wait_until(listed, f"{kind} of {subject}").remedy)
    assert commands
    for arguments in commands:
        confirmation = ["--yes"] if {"delete", "restore"} & set(arguments) else []
        endpoint = cluster.daemons["n1"].endpoint
        result = run_command(*arguments, *confirmation, BLIXARD_ENDPOINT=endpoint)
        assert result.returncode == 0, result
    if clears:
        wait_until(listed, f"the end of {kind}", holds=lambda problem: problem is None)


@pytest.mark.long
def test_the_remedies_resolve_the_loss_of_a_host(cluster: WebCluster) -> None:
    client, volume = cluster.client, (DiskSpec(volume="kept", size_mib=1),)
    client.create_volume("kept", 1, pool="nas")
    vms = {
        "pooled": {"pool": "nas"},
        "replicated": {"protect": Protect(copies=1, every_seconds=900)},
        "plain": {},
        "doomed": {"pool": "nas", "disks": volume},
    }
    for name, fields in vms.items():
        spec = VmSpec(name=name, image="tiny:1", memory_mib=64, **fields)
        client.create_vm(spec, power=Power.RUNNING, on_node="n3")
        client.wait_vm(name, [WaitCondition.RUNNING])
    client.backup_vm("plain")
    wait_until(lambda: client.vm("replicated").status.protection.taken_at_ms)
    doomed_files = list((cluster.root / "nas").rglob(client.vm("doomed").uuid))
    assert doomed_files
    follow_remedy(cluster, "certificate_expiring", "node/n3", clears=False)

    cluster.kill("n3")
    client.update_vm(VmSpec(name="replicated", disks=(DiskSpec(volume="late", size_mib=1),)))
    client.delete_vm("doomed", force=True)
    with pytest.raises(BlixardError, match=r"vm recover doomed' \(add --host-is-off"):
        client.wait_vm("doomed", [WaitCondition.ABSENT])
    for name in ("pooled", "replicated", "plain"):
        follow_remedy(cluster, "vm_unreachable", f"vm/{name}")
    assert find(client.problems().problems, "certificate_expiring", "node/n3")
    assert "detached volume late" in client.vm("replicated").status.message
    follow_remedy(cluster, "volume_detached", "volume/late")
    follow_remedy(cluster, "vm_deletion_waiting", "vm/doomed")
    assert not any(path.exists() for path in doomed_files)
    client.create_vm(VmSpec(name="doomed", image="tiny:1", disks=volume), power=Power.RUNNING)
    client.wait_vm("doomed", [WaitCondition.RUNNING])

    cluster.start("n3")
    wait_until(
        lambda: all(disk.state == "kept" for disk in client.old_disks()), "n3 sets its disks aside"
    )
    assert client.vm("doomed").status.state == "running"
    for disk in client.old_disks():
        kind = "split_brain" if disk.split_brain_at_ms else "old_disk"
        follow_remedy(cluster, kind, f"old-disk/{disk.id}")
    client.wait_operation(client.migrate_vm("pooled", "n3").id)
    client.wait_operation(client.drain_node("n3").operation.id)
    follow_remedy(cluster, "node_cordoned", "node/n3")
    assert client.vm("pooled").node == "n3"


async def test_a_voter_and_an_agent_answer_while_the_other_voters_hang() -> None:
    with scratch_directory() as root:
        async with Cluster(root, agents=1) as cluster:
            for name in ("n3", "a1"):
                async with AsyncClient(cluster.endpoint(name)) as client:
                    await until(client.problems, holds=lambda reply: reply.fault_tolerance)
            cluster.freeze("n1")
            cluster.freeze("n2")
            for name in ("n3", "a1"):
                async with AsyncClient(cluster.endpoint(name)) as client:
                    reply = await client.problems()
                assert reply.lacks_quorum
                assert find(reply.problems, "node_unreachable", "node/n1")

            await cluster.kill("n3")
            await cluster.start_member("n3")
            result = await asyncio.to_thread(
                run_command, "status", "-o", "json", BLIXARD_ENDPOINT=cluster.endpoint("n3")
            )
            assert result.returncode == 1
            assert json.loads(result.stdout)["problems"][0]["kind"] == "no_quorum"
