"""A cluster from before the last release upgrades all daemons together, under running guests."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from blixard.client import Client, RetryPolicy
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts
from blixard.model.replicated.commands import FEATURE_LEVEL, OLDEST_SERVED_LEVEL
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.daemon.cluster.test_members import run_recovery
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.etcd import Etcd
from tests.support.clusters.state_checks import FREQUENT_CHECKS, assert_equal_states
from tests.support.programs.command import run_command
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.waiting import is_unavailable, wait_until
from tests.system.compatibility import work, work_0_13
from tests.system.compatibility.cluster_0_13 import (
    ANY_PORTS,
    check_disks,
    guest_boots,
    ha_disks,
    populated_cluster,
)
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.test_rolling_upgrade import make_leader
from tests.system.compatibility.version import (
    V0_16,
    etcd_settings,
    extract_daemon,
    run_with,
    run_workload,
)
from tests.system.compatibility.work_0_13 import HA_VMS, are_protected

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def old_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_daemon(V0_16, tmp_path_factory.mktemp("earlier") / V0_16.version)


@pytest.fixture
def root() -> Iterator[Path]:
    with scratch_directory() as directory:
        yield directory


@pytest.fixture
def settings(server: Etcd | None) -> dict[str, str]:
    return etcd_settings(server) if server else {}


@asynccontextmanager
async def plain_cluster(
    old_version: Path, root: Path, settings: Mapping[str, str], size: int = 3
) -> AsyncIterator[Cluster]:
    """Yield a cluster that has the resources of work.py on node n1, and no HA VM."""

    def fill(first: DaemonProcess) -> None:
        run_workload(old_version, "fill", first.endpoint, str(root))

    async with Cluster(
        root, size=size, program=old_version, settings=ANY_PORTS | settings, on_bootstrapped=fill
    ) as cluster:
        yield cluster


def stored_resources(client: Client) -> dict[str, Any]:
    """Return the resources of work.py, without what a node observes or a version brings along."""
    replies: dict[str, Any] = json.loads(json.dumps(work.describe(client)))
    for vm in replies["vms"]:
        if vm["spec"]["ha"] == "restart":
            vm["spec"]["on_crash"] = "restart"  # as the end of the upgrade sets it
    replies["vms"] = [[vm["uuid"], vm["spec"], vm["node"], vm["power"]] for vm in replies["vms"]]
    replies["policies"] = [policy for policy in replies["policies"] if not policy["built_in"]]
    for quota in replies["quotas"]:
        del quota["extra_used"]
    for image in replies["images"]:
        del image["holders"]
    return replies


def blixard(daemon: DaemonProcess, command: str) -> tuple[int, str]:
    """Run the current CLI, and return its exit code and its output as one line."""
    result = run_command(*command.split(), BLIXARD_ENDPOINT=daemon.endpoint)
    return result.returncode, " ".join((result.stdout + result.stderr).split())


def disarm(old_version: Path, daemon: DaemonProcess) -> None:
    command = ("-m", "blixard.cli", "cluster", "ha", "disarm")
    run_with(old_version, *command, BLIXARD_ENDPOINT=daemon.endpoint)
    with Client(daemon.endpoint) as client:
        wait_until(lambda: not any(vm.armed for vm in client.ha_status().vms), "no VM is armed")


def stop_with_unequal_logs(cluster: Cluster, *, lagging: str, dead: str) -> dict[str, Any]:
    """Stop all daemons, and return the resources as they were when the lagging node stopped."""
    with Client(make_leader(cluster, "n1")) as client:
        before = stored_resources(client)
        assert cluster.daemons[lagging].stop() == 0
        client.create_token("late", Role.VIEWER)
        client.set_quota("late", Amounts(vms=1))
    cluster.daemons[dead].kill()
    # With the Raft engine, this entry stays uncommitted until the new version has elected a leader.
    with Client(cluster.endpoint("n1"), timeout=1) as client, suppress(BlixardError):
        client.set_policy("uncommitted", work.POLICY)
    assert cluster.daemons["n1"].stop() == 0
    return before


def launch_new_version(*daemons: DaemonProcess) -> None:
    for daemon in daemons:
        daemon.program = ROOT
        daemon.launch()


def advised_removal(daemon: DaemonProcess, dead: str) -> str:
    """Wait until the daemon waits only for the dead member, and return the advised command."""
    wait_until((daemon.run_dir / "api.sock").exists, "the socket")
    _, status = wait_until(
        lambda: blixard(daemon, "status"),
        "the status names the dead member",
        holds=lambda result: f"waits for {dead}:" in result[1],
        poll_seconds=1,
    )
    advice = f"cluster remove {dead}"
    assert f"'blixard {advice}'" in status
    with Client(daemon.endpoint, retry=RetryPolicy(attempts=1)) as client:
        members = wait_until(client.members, "the members", ignore=is_unavailable)
        assert members.level < OLDEST_SERVED_LEVEL
        assert dead in {member.name for member in members.members}
        for call in (client.volumes, lambda: client.stop_vm("web", force=True)):
            with pytest.raises(BlixardError, match=re.escape(advice)) as refusal:
                call()
            assert refusal.value.code is Code.UNAVAILABLE
    return advice


def remove_member(daemon: DaemonProcess, advice: str) -> None:
    """Run the advised command. On a busy machine, a voter can miss the leader's short probe."""
    code, output = wait_until(
        lambda: blixard(daemon, f"{advice} --yes"),
        holds=lambda result: "remaining voters are unreachable" not in result[1],
    )
    assert code == 0, output


def wait_for_upgrade(*daemons: DaemonProcess) -> None:
    for daemon in daemons:
        daemon.wait_ready()
        with Client(daemon.endpoint) as client:
            wait_until(lambda: client.members().level == FEATURE_LEVEL, ignore=is_unavailable)


def upgrade_without_n3(cluster: Cluster) -> None:
    """Upgrade a cluster whose node n2 lags, and whose node n3 is dead."""
    survivors = cluster.daemons["n1"], cluster.daemons["n2"]
    with Client(cluster.endpoint("n2")) as client:
        client.create_vm(VmSpec(name="far", image="base:1"), power=Power.RUNNING, on_node="n2")
        client.wait_vm("far", [WaitCondition.RUNNING], timeout_seconds=600.0)
    boots = guest_boots(survivors)
    assert {("n1", "web"), ("n2", "far")} <= boots.keys()
    before = stop_with_unequal_logs(cluster, lagging="n2", dead="n3")

    launch_new_version(*reversed(survivors))
    (advice,) = {advised_removal(daemon, "n3") for daemon in survivors}
    assert guest_boots(survivors) == boots
    remove_member(cluster.daemons["n2"], advice)
    wait_for_upgrade(*survivors)

    for daemon in survivors:
        with Client(daemon.endpoint) as client:
            assert [member.name for member in client.members().members] == ["n1", "n2"]
            after = stored_resources(client)
            for kind in ("tokens", "quotas"):  # Node n2 had missed one of each.
                assert "late" in str(after[kind])
                after[kind] = [each for each in after[kind] if "late" not in each.values()]
            after["policies"] = [
                each for each in after["policies"] if each["name"] != "uncommitted"
            ]
            assert list(differences(before, after)) == []
            for node, name in boots:
                client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
                assert client.vm(name).node == node
    assert guest_boots(survivors) == boots


@pytest.mark.parametrize("server", ["raft", "etcd"], indirect=True)
async def test_cluster_waits_until_its_dead_member_is_removed(
    old_version: Path, root: Path, settings: dict[str, str]
) -> None:
    async with plain_cluster(old_version, root, settings) as cluster:
        await asyncio.to_thread(upgrade_without_n3, cluster)


def join_reinstalled_host(client: Client, first: DaemonProcess, daemon: DaemonProcess) -> None:
    shutil.rmtree(daemon.data_dir)
    token, _ = client.create_enrolment(role=MemberRole.VOTER)
    Path(str(daemon.settings["cluster.join_token_file"])).write_text(token)
    daemon.settings["cluster.join"] = first.ready["grpc"]
    launch_new_version(daemon)
    daemon.wait_ready()


def upgrade_under_ha_guests(old_version: Path, root: Path, cluster: Cluster) -> None:
    first, ha_host, lost = cluster.daemons.values()
    disarm(old_version, first)
    with Client(first.endpoint) as client:
        before = work_0_13.describe(client)
    for daemon in cluster.daemons.values():
        daemon.prelude += FREQUENT_CHECKS
    upgrade_without_n3(cluster)

    boots = guest_boots([first, ha_host])
    assert {("n2", name) for name in HA_VMS} <= boots.keys()
    with Client(first.endpoint) as client:
        assert list(differences(before, work_0_13.describe(client))) == []
        join_reinstalled_host(client, first, lost)  # High availability needs three voters.
        assert blixard(first, "cluster ha arm")[0] == 0
        wait_until(lambda: are_protected(client), "HA protects its VMs", ignore=is_unavailable)
        check_disks(ha_disks(client, root, ha_host))
    asyncio.run(assert_equal_states(cluster.daemons.values()))
    assert guest_boots(cluster.daemons.values()) == boots


@pytest.mark.long
@pytest.mark.parametrize("server", ["raft", "etcd"], indirect=True)
async def test_ha_guests_keep_running_and_are_protected_again(
    old_version: Path, root: Path, settings: dict[str, str]
) -> None:
    async with populated_cluster(old_version, root, settings) as cluster:
        await asyncio.to_thread(upgrade_under_ha_guests, old_version, root, cluster)


def recover_with_former_version(old_version: Path, root: Path, cluster: Cluster) -> None:
    survivors = first, _ = cluster.daemons["n1"], cluster.daemons["n3"]
    disarm(old_version, first)
    boots = guest_boots(survivors)
    stop_with_unequal_logs(cluster, lagging="n3", dead="n2")
    launch_new_version(*survivors)
    advice = advised_removal(first, "n2")
    assert "return to the former version" in blixard(first, "status")[1]
    code, refusal = blixard(first, f"{advice} --yes")
    assert code != 0 and "ha-replicated" in refusal

    for daemon in survivors:
        assert daemon.stop() == 0
    for daemon in survivors:
        daemon.program = old_version
        daemon.launch()
    for daemon in survivors:
        daemon.wait_ready()
    with Client(first.endpoint) as client:
        for name in HA_VMS:
            client.recover_vm(name, "n1", host_is_off=True)
            client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
    recovered = guest_boots(survivors)
    assert recovered.items() > boots.items()

    for daemon in survivors:
        assert daemon.stop() == 0
    launch_new_version(*survivors)
    remove_member(first, advised_removal(first, "n2"))
    wait_for_upgrade(*survivors)
    with Client(first.endpoint) as client:
        check_disks(ha_disks(client, root, first))
    assert guest_boots(survivors) == recovered


@pytest.mark.long
async def test_former_version_recovers_the_vms_of_the_dead_member(
    old_version: Path, root: Path
) -> None:
    async with populated_cluster(old_version, root, {}) as cluster:
        await asyncio.to_thread(recover_with_former_version, old_version, root, cluster)


def restore_state_backup(cluster: Cluster, backup: Path) -> None:
    first, *others = daemons = cluster.daemons.values()
    with Client(first.endpoint) as client:
        before = stored_resources(client)
        client.backup_state(backup)
    boots = guest_boots(daemons)
    assert ("n1", "web") in boots
    for daemon in daemons:
        assert daemon.stop() == 0
        shutil.rmtree(daemon.data_dir / "raft")

    # The test's network relays only for daemons, and not for the command that rejoins a host.
    first.settings["cluster.advertise_address"] = first.settings["cluster.bind_address"]
    run_recovery(first, "--restore", str(backup), "--yes")
    launch_new_version(first)
    wait_for_upgrade(first)
    with Client(first.endpoint) as client:
        for daemon in others:
            token, _ = client.create_enrolment(role=MemberRole.VOTER)
            (token_file := daemon.root / "rejoin.token").touch(mode=0o600)
            token_file.write_text(token)
            run_recovery(daemon, "--rejoin", first.ready["https"], "--token-file", str(token_file))
            launch_new_version(daemon)
            wait_for_upgrade(daemon)
        after = stored_resources(client)
        for replies in (before, after):
            del replies["tokens"]  # A restore revokes all tokens.
        assert list(differences(before, after)) == []
        wait_until(lambda: not client.recovery_plan().is_catching_up, "the catch-up")
        code, output = blixard(first, "cluster recovery resume")
        assert code == 0, output
        client.start_vm("off")
        client.wait_vm("off", [WaitCondition.RUNNING], timeout_seconds=600.0)
    assert guest_boots(daemons).items() > boots.items()


@pytest.mark.parametrize("size", [1, pytest.param(3, marks=pytest.mark.long)])
async def test_old_state_backup_is_restored_at_the_current_level(
    old_version: Path, root: Path, size: int
) -> None:
    async with plain_cluster(old_version, root, {}, size) as cluster:
        await asyncio.to_thread(restore_state_backup, cluster, root / "cluster.state")
