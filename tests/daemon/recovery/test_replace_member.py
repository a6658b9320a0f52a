"""A host that has lost its system disk or its Raft log takes the place of its member."""

from __future__ import annotations

import asyncio
import shutil
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from blixard.daemon.cluster.force_new_cluster import prepare_from_log
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.joining.rejoin import rejoin
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import VmState
from blixard.state.liveness import unreachable_since
from blixard.state.vm.lost_disks import lost_disks
from tests.collection.modules.conftest import result_of
from tests.support.clusters.operated import OperatedCluster, read_text, write_texts
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.slow


@pytest.fixture
async def trio(cluster: OperatedCluster) -> OperatedCluster:
    """Three voters with the local pool ``fast``."""
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    (cluster.root / "fast").mkdir()
    await cluster.run(f"pool create fast --path {cluster.root}/fast --plain-directory")
    await cluster.until(lambda: len(cluster.state.pools["fast"].verified) == 3)
    return cluster


async def add_pooled_vm(cluster: OperatedCluster, name: str) -> Path:
    """Create a running VM in the pool of node3, write to its root disk, and return that disk."""
    options = "--node node3 --pool fast --memory 64MiB --image tiny --disk 2MiB"
    await cluster.run(f"vm create {name} {options}")
    (disk,) = cluster.root.glob(f"fast/*-node3/vms/{cluster.vm(name).uuid}/root.qcow2")
    write_texts([disk], name)
    return disk


async def replacement_token(cluster: OperatedCluster) -> str:
    return (await cluster.client.create_enrolment(replaces="node3"))[0]


def seed_address(cluster: OperatedCluster) -> str:
    assert cluster["node1"].daemon
    return cluster["node1"].daemon.addresses["https"]


async def reinstall_and_replace(cluster: OperatedCluster) -> None:
    host, token_file = cluster["node3"], cluster.root / "token"
    await host.reinstall()
    token_file.touch(mode=0o600)
    token_file.write_text(await replacement_token(cluster))
    line = f"cluster join {seed_address(cluster)} --token-file {token_file}"
    await asyncio.gather(host.restart_after_join(), cluster.run(line, node="node3"))
    await until_scanned_and_voting(cluster)


async def until_scanned_and_voting(cluster: OperatedCluster) -> None:
    await cluster.until(lambda: not cluster.state.members["node3"].unscanned)
    await until(
        cluster.client.members,
        holds=lambda reply: all(member.votes for member in reply.members),
        ignore=is_unavailable,
    )


async def kept_old_disks(cluster: OperatedCluster) -> dict[str, str]:
    """Return the text on the root disk of each old disk, by the VM's name."""
    await cluster.until(lambda: not any(old.awaited for old in cluster.state.old_disks.values()))
    return {
        old.name: read_text(next(path for path in old.paths if path.endswith("root.qcow2")))
        for old in cluster.state.old_disks.values()
    }


async def test_reinstalled_host_keeps_the_vms_in_its_pool(trio: OperatedCluster) -> None:
    disks = {name: await add_pooled_vm(trio, name) for name in ("db", "rep", "gone")}
    await trio.add_vm("bare", node="node3")
    await trio.replicate("rep")
    await trio.run("node cordon node2")
    await trio.add_vm("web")
    await trio.replicate("web")
    await trio.run("node uncordon node2")
    old, replica = trio.state.members["node3"], trio.vm("web").standby_on("node3")
    assert replica
    await trio.lose("node3")
    await trio.run("vm recover rep --from node3 --host-is-off")
    await trio.client.delete_vm("gone", force=True)

    await reinstall_and_replace(trio)

    assert old.id in trio.state.removed_members
    assert trio.state.members["node3"].role is MemberRole.VOTER
    await trio.until(lambda: trio["node3"].guest_devices().keys() == {trio.vm("db").uuid})
    assert read_text(disks["db"]) == "db 0"
    assert await kept_old_disks(trio) == {"rep": "rep 0"}
    assert trio.vm("rep").node != "node3"
    await trio.until(lambda: trio.state.vm("gone") is None and "" in lost_disks(trio.vm("bare")))
    await trio.problem("vm_disk_lost", "vm/bare")
    await trio.until(lambda: trio.vm("web").standby_on("node3") != replica)
    await trio.until(lambda: trio.vm("web").has_copy)


async def test_replica_in_a_pool_survives_the_system_disk(trio: OperatedCluster) -> None:
    await trio.run("node cordon node2")
    await trio.run("vm create web --node node1 --pool fast --memory 64MiB --image tiny --disk 2MiB")
    await trio.replicate("web")
    uuid, replica = trio.vm("web").uuid, trio.vm("web").standby_on("node3")
    assert replica and replica.pool == "fast"
    await trio.lose("node3")

    await reinstall_and_replace(trio)

    (directory,) = (Layout(root).replicas / uuid for root in trio.root.glob("fast/*-node3"))
    assert directory.exists() and trio.vm("web").standby_on("node3") == replica
    await trio.run("vm delete web --force")
    await trio.until(lambda: not directory.exists())


async def test_host_without_a_log_keeps_its_running_guests(trio: OperatedCluster) -> None:
    data, host = await trio.add_vm("db", node="node3"), trio["node3"]
    before = trio.vm("db")
    await trio.lose("node3", guests_survive=True)
    shutil.rmtree(host.data_dir / "raft")
    ordinary, _ = await trio.client.create_enrolment()
    with pytest.raises(BlixardError, match="token create --replace node3"):
        await rejoin(host.load_settings(), [seed_address(trio)], ordinary)

    task = partial(result_of, "member", name="node3", endpoint=trio["node1"].endpoint)
    token = (await trio.in_thread(partial(task, replace=True)))["enrolment_token"]
    await rejoin(host.load_settings(), [seed_address(trio)], token)
    await trio.bring_back("node3")
    await until_scanned_and_voting(trio)

    await trio.assert_runs_with("db", data)
    after = trio.vm("db")
    assert (after.since_ms, after.power_generation) == (before.since_ms, before.power_generation)
    assert not trio.state.old_disks and not trio.state.record_origins


async def test_former_installation_is_refused(trio: OperatedCluster) -> None:
    host = trio["node3"]
    await trio.run("vm create db --node node3 --memory 64MiB --image tiny --disk 2MiB")
    await trio.lose("node3")
    former = host.data_dir.rename(host.root / "former")
    host.data_dir.mkdir()
    await reinstall_and_replace(trio)
    await trio.lose("node3")
    shutil.rmtree(host.data_dir)
    former.rename(host.data_dir)

    await host.start()

    await trio.run("node cordon node2", node="node3", code=None)
    assert not trio.state.cordons and unreachable_since(trio.state, "node3")
    assert not host.guest_devices()


async def test_member_that_answers_is_not_replaced(trio: OperatedCluster) -> None:
    for name in ("node1", "node3"):
        refusal = await trio.run(f"cluster token create --replace {name}", code=1)
        assert f"{name} still answers" in refusal
    await trio.lose("node3")
    unconfirmed = await trio.command("cluster", "token", "create", "--replace", "node3")
    assert unconfirmed.returncode == 2 and "take the place of node3" in unconfirmed.stderr
    token, member = await replacement_token(trio), trio.state.members["node3"]
    assert "voter (replaces node3)" in await trio.run("cluster token list")
    await trio.bring_back("node3")

    twin = trio.install_host("twin")
    twin.settings["node.name"] = "node3"
    await twin.start()
    (token_file := twin.root / "token").touch(mode=0o600)
    token_file.write_text(token)
    line = f"cluster join {seed_address(trio)} --token-file {token_file}"
    assert "node3 still answers" in await trio.run(line, node="twin", code=1)
    assert trio.state.members["node3"].id == member.id


@pytest.mark.virtual_time
async def test_member_that_only_another_voter_reaches_is_not_replaced(
    trio: SimulatedCluster,
) -> None:
    trio.network.cut("node1", "node3")
    assert "node3 still answers" in await trio.run("cluster token create --replace node3", code=1)


async def test_member_that_answers_only_raft_is_not_replaced(
    trio: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    for probe in ("is_reachable", "_is_reached_by"):  # A starting daemon answers no call.
        failing = AsyncMock(return_value=False)
        monkeypatch.setattr(f"blixard.services.cluster.replacement.{probe}", failing)
    assert "node3 still answers" in await trio.run("cluster token create --replace node3", code=1)


async def test_one_of_two_voters_is_not_replaced(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2", role=MemberRole.VOTER)
    # The leader can commit the token only if node2 returns just after the probes.
    is_silent = AsyncMock(return_value=False)
    monkeypatch.setattr("blixard.services.cluster.replacement._answers", is_silent)
    refusal = await cluster.run("cluster token create --replace node2", code=1)
    assert "no quorum without node2" in refusal


@pytest.mark.parametrize("forgets_old_disk", [False, True])
async def test_removed_host_is_scanned_when_it_joins_again(
    trio: OperatedCluster, forgets_old_disk: bool
) -> None:
    disks = {name: await add_pooled_vm(trio, name) for name in ("db", "rep")}
    await trio.replicate("rep")
    await trio.lose("node3")
    task = partial(result_of, "member", name="node3", endpoint=trio["node1"].endpoint)
    preview = await trio.in_thread(partial(task, check=True, state="absent", data_lost=True))
    assert preview["deleted_vms"] == ["db"]
    prompt = await trio.command("cluster", "remove", "node3", "--data-lost")
    assert "from the cluster, and delete the VM db?" in prompt.stderr
    assert "deleted the VM db\n" in await trio.run("cluster remove node3 --data-lost")
    if forgets_old_disk:
        (key,) = trio.state.old_disks
        await trio.until(lambda: trio.vm("rep").settled and not trio.vm("rep").recovering)
        await trio.client.delete_old_disk(key, data_lost=True)

    await trio["node3"].reinstall()
    await trio.join("node3")
    await until_scanned_and_voting(trio)

    assert await kept_old_disks(trio) == {"rep": "rep 0"}
    assert trio.state.vm("db") is None and read_text(disks["db"]) == "db 0"
    assert not trio["node3"].guest_devices()
    unused = await trio.client.unused_data(node="node3")
    assert {data.name for data in unused.entries} == {"db", "rep"}


async def test_former_system_disk_knows_that_it_was_replaced(trio: OperatedCluster) -> None:
    await trio.add_vm("db", node="node3")
    host, former = trio["node3"], trio.root / "former"
    await trio.lose("node3")
    shutil.copytree(host.data_dir, former, ignore=shutil.ignore_patterns("permits"))
    await reinstall_and_replace(trio)
    await host.power_off()
    shutil.rmtree(host.data_dir)
    former.rename(host.data_dir)
    await host.start()

    status = await trio.run("status", node="node3", code=None)
    assert "node3 was replaced or removed" in status and "wait for the election" not in status
    refusal = await trio.run("vm start db --alone", node="node3", code=1)
    assert "node3 was replaced or removed" in refusal and not host.guest_devices()


async def test_vms_of_a_reinstalled_host_start_after_a_recovery(trio: OperatedCluster) -> None:
    disk = await add_pooled_vm(trio, "db")
    await trio["node1"].stop()
    for name in ("node2", "node3"):
        await trio[name].power_off()
    recovery = await asyncio.to_thread(prepare_from_log, trio["node1"].load_settings(), unix_ms())
    await asyncio.to_thread(recovery.replace_log, unix_ms())
    await trio["node1"].start()

    assert (await trio.client.vm("db")).status.state is VmState.UNKNOWN
    await trio.problem("node_unreachable", "node/node3", "cluster join")
    await trio["node3"].reinstall()
    await trio.join("node3", MemberRole.LEARNER)
    await trio.until(lambda: trio["node3"].guest_devices().keys() == {trio.vm("db").uuid})
    assert read_text(disk) == "db 0"


async def test_prompts_name_what_is_lost(trio: OperatedCluster) -> None:
    disk = await add_pooled_vm(trio, "db")
    await trio.run("vm backup create db")
    await trio.run("vm stop db")
    restore = ("vm", "backup", "restore", "db", "--replace")
    assert "permanently delete" in (await trio.command(*restore, "--discard-disks")).stderr
    await trio.run(" ".join(restore))
    (key,) = trio.state.old_disks
    assert f"{key} of VM db" in (await trio.command("vm", "old-disk", "delete", key)).stderr
    shutil.rmtree(disk.parents[2])
    await trio.problem("pool_empty", "pool/fast")
    prompt = await trio.command("pool", "accept-empty", "fast", "--node", "node3")
    assert "the disks of VM db as lost" in prompt.stderr
