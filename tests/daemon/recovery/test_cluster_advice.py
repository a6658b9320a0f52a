"""The remedies for the problems of nodes, pools and networks work, and spare the VMs' data.

Where a remedy consists of a repair and of a command that only reports, the test makes the repair.
"""

from __future__ import annotations

import os
import shlex
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.fake.domains import FACTS
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.health import BridgeLink
from blixard.model.replicated.members import MemberRole
from tests.support.clusters.operated import OperatedCluster
from tests.support.notifications import WebhookServer, shorten_timers
from tests.support.remedies import advised_commands
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_lost_voter_is_diagnosed_and_brought_back(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", role=MemberRole.VOTER)
    data = await cluster.add_vm("web", node="node2")
    await cluster["node2"].stop()
    no_quorum = await cluster.problem("no_quorum", "cluster", "start the unreachable voters")
    unreachable = await cluster.problem("node_unreachable", "node/node2")
    (doctor,) = advised_commands(unreachable.remedy)
    line = f"{shlex.join(doctor)} --config {cluster['node2'].settings_file}"
    assert "systemctl start blixardd" in await cluster.run(line, node="node2", code=None)
    await cluster.bring_back("node2")
    await cluster.until_cleared(no_quorum)
    await cluster.until_cleared(unreachable)
    assert "no leader" not in await cluster.run_advice(no_quorum, node="node2")
    await cluster.assert_runs_with("web", data)


async def test_certificate_is_renewed(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = await cluster.add_vm("web")
    # The node would itself renew a certificate that is within the real warning period.
    monkeypatch.setattr("blixard.services.problems.certificates.NODE_WARNING_DAYS", 300)
    with monkeypatch.context() as patch:
        patch.setattr("blixard.security.certificates.NODE_LIFETIME", timedelta(days=299))
        await cluster.run("cert renew node1")
    await cluster.follow("certificate_expiring", "node/node1")
    await cluster.assert_runs_with("web", data)


async def test_drained_node_gets_its_vms_back(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web", node="node2")
    await cluster.run("node drain node2")
    data = cluster.write("web", "during the maintenance")
    await cluster.follow("node_cordoned", "node/node2", "node return")
    assert cluster.vm("web").node == "node2"
    await cluster.assert_runs_with("web", data)


async def test_failed_migration_is_explained_and_repeated(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    data = await cluster.add_vm("web")
    errors = {"receive": BlixardError(Code.FAILED_PRECONDITION, "QEMU is missing")}
    cluster["node2"].backend.faults.failure = lambda call, _: errors.get(call)
    await cluster.run("vm migrate web --to node2", code=1)
    (key,) = cluster.state.operations
    problem = await cluster.problem("operation_failed", f"operation/{key}")
    assert "QEMU is missing" in await cluster.run_advice(problem)
    errors.clear()
    await cluster.until(lambda: not cluster.state.operations[key].leftovers)
    await cluster.run("vm migrate web --to node2")
    await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


@pytest.mark.long
async def test_full_host_lists_the_vms_to_move(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    data, statvfs = await cluster.add_vm("web"), os.statvfs

    def percent_free() -> int:
        return 4 if cluster.vm("web").node == "node1" else 50

    def disk_space(path: Path) -> os.statvfs_result:
        free = (percent_free() if "node1" in str(path) else 50) << 20
        return os.statvfs_result((4096, 4096, 100 << 20, free, free, *statvfs(path)[5:]))

    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", disk_space)
        patch.setattr(
            "blixard.usage.host._read_memory", lambda _: ((100 - percent_free()) << 30, 100 << 30)
        )
        problems = [
            await cluster.problem("node_disk_low", "node/node1"),
            await cluster.problem("node_memory_low", "node/node1"),
        ]
        await cluster.until(lambda: cluster.vm("web").uuid in cluster["node1"].context.usage.newest)
        await until(
            lambda: cluster.problem("node_disk_low", "node/node1"),
            holds=lambda problem: "root disk of VM web" in problem.detail.partition("largest: ")[2],
        )
        for problem in problems:
            assert "web" in await cluster.run_advice(problem)
        await cluster.run("vm migrate web --to node2")
        for problem in problems:
            await cluster.until_cleared(problem)
    await cluster.assert_runs_with("web", data)


async def test_baseline_is_adapted_to_an_older_node(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    newer = replace(FACTS.offer, machines=(*FACTS.offer.machines, "pc-q35-10.0"))
    with monkeypatch.context() as patch:
        patch.setitem(FakeBackend.__init__.__kwdefaults__, "facts", replace(FACTS, offer=newer))
        await cluster["node1"].restart()
    await cluster.until(lambda: "pc-q35-10.0" in cluster.state.nodes["node1"].machines)
    data = await cluster.add_vm("web")
    await cluster.add_hosts("node2")
    await cluster.follow("node_below_baseline", "node/node2")
    await cluster.assert_runs_with("web", data)


async def test_network_is_limited_to_the_nodes_with_its_bridge(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    cluster["node2"].backend.faults.has_bridge = lambda name: False
    await cluster.run("network create dmz --bridge br0")
    data = await cluster.add_vm("web", "--nic network=dmz")
    await cluster.follow("network_unavailable", "network/dmz")
    await cluster.assert_runs_with("web", data)


async def test_smaller_mtu_is_raised(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.health_loop.INTERVAL_SECONDS", 0.2)
    await cluster.add_hosts("node2")
    await cluster.run("network create dmz --bridge br0")
    first, second = (host.backend.faults.bridge_links for host in cluster.hosts.values())
    first["dmz"], second["dmz"] = BridgeLink(mtu=1500), BridgeLink(mtu=1400, degraded="no link")
    problem = await cluster.problem("network_mtu_mismatch", "network/dmz")
    assert (problem.node, problem.detail) == ("node2", "node2: MTU 1400")
    shown = await cluster.run("network show dmz")
    assert "node2: no link, and the MTU is 1400 instead of 1500" in shown
    second["dmz"] = first["dmz"]
    await cluster.until_cleared(problem)
    assert not (await cluster.client.network("dmz")).degraded


async def test_equal_host_uuids_are_refused_until_libvirt_restarts_with_another(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def restart_libvirt(node: str, uuid: str) -> None:
        backend = cluster[node].backend
        backend._facts = replace(FACTS, offer=replace(FACTS.offer, host_uuid=uuid))
        backend.faults.qemu_upgrades += 1

    monkeypatch.setattr("blixard.reconcile.host.qemu_loop.INTERVAL_SECONDS", 0.2)
    await cluster["node1"].restart()
    data = await cluster.add_vm("web")
    await cluster.add_hosts("node2")
    for node in cluster.hosts:
        restart_libvirt(node, "same")
    problem = await cluster.problem("duplicate_host_uuid", "node/node2")
    for command in ("vm migrate web --to node2 --dry-run", "node drain node1 --dry-run"):
        assert "the same host UUID: on node2" in await cluster.run(command, code=None)
    await cluster.run("vm migrate web --offline --dry-run")
    restart_libvirt("node2", "other")
    await cluster.until_cleared(problem)
    await cluster.run("vm migrate web")
    await cluster.assert_runs_with("web", data)


async def test_pool_is_mounted_again(cluster: OperatedCluster) -> None:
    await cluster.add_shared_pool()
    data = await cluster.add_vm("web", "--pool shared")
    unmounted = (cluster.root / "shared").rename(cluster.root / "unmounted")
    problem = await cluster.problem("pool_unavailable", "pool/shared")
    cause = problem.detail.removeprefix("node1: ")
    assert cause in await cluster.run_advice(problem)
    unmounted.rename(cluster.root / "shared")
    await cluster.until_cleared(problem)
    assert cause not in await cluster.run_advice(problem)
    await cluster.assert_runs_with("web", data)


async def test_vm_leaves_a_node_that_has_lost_its_pool(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    data = await cluster.add_vm("web", "--pool shared", node="node2")
    for token in (cluster.root / "shared").rglob("node2*"):
        token.unlink()
    await cluster.follow("vm_down", "vm/web", "migrate the stopped VM")
    await cluster.run("vm migrate web")
    await cluster.run("vm start web")
    await cluster.assert_runs_with("web", data)


@pytest.mark.long
async def test_repaired_notification_target_gets_the_pending_events(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    shorten_timers(monkeypatch)
    # Only the advised command can end the pause after the third failure.
    monkeypatch.setattr(
        "blixard.reconcile.notifications.timers.retry_seconds",
        lambda failures: 0.1 if failures < 3 else 3600,
    )
    with WebhookServer() as hook:
        hook.status = 503
        await cluster.client.set_notification_target(hook.spec(), url=hook.url)
        await cluster.run("node cordon node1")
        await cluster.problem("notification_failing", "notification-target/hook")
        hook.status = 200
        await cluster.follow("notification_failing", "notification-target/hook")
        await cluster.until(lambda: any(event["subject"] == "node/node1" for event in hook.events))


async def test_abandoned_maintenance_lock_is_released(cluster: OperatedCluster) -> None:
    await cluster.run("node lock acquire alice --ttl 1s")
    await cluster.follow("maintenance_lock", "cluster", "interrupted playbook")
    assert "bob holds" in await cluster.run("node lock acquire bob")
