"""What a VM keeps in a clone, a restore, an undelete and a revert, among complete daemons."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.model.ha import HaMode
from blixard.model.replicated.members import MemberRole
from blixard.model.schedule import Retention
from blixard.model.vm import Autostart
from tests.support.clusters.operated import OperatedCluster

SMALL = "--image tiny --disk 2MiB --memory 64MiB"
STATIC = "--dns-server 192.0.2.1 --nic network=lan,address=192.0.2.21/24"
ROLE = "--label set=web --autostart always --apart web"


@pytest.fixture
async def lan(cluster: OperatedCluster) -> OperatedCluster:
    await cluster.run("network create lan --bridge br0")
    return cluster


@pytest.fixture
def user_data(tmp_path: Path) -> str:
    (file := tmp_path / "user-data").write_text("#cloud-config\nruncmd: [init-database]\n")
    return f"--user-data {file}"


@pytest.fixture
def network_config(tmp_path: Path) -> str:
    text = "version: 2\nethernets: {eth0: {addresses: [192.0.2.21/24]}}\n"
    (file := tmp_path / "network-config").write_text(text)
    return f"--nic network=lan --network-config {file}"


async def test_a_restore_in_place_takes_the_hardware_and_keeps_the_policy(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.run(f"vm create db {SMALL} --no-start --node node1 --label old=yes")
    await cluster.run("vm backup create db")
    policy = "--copies 1 --label backup=yes --disk-iops-limit 500"
    await cluster.run(f"vm update db {policy}")
    before = cluster.vm("db").spec
    await cluster.run("vm update db --memory 128MiB")

    await cluster.run("vm backup restore db --replace")
    assert cluster.vm("db").spec == before
    await cluster.until(lambda: cluster.vm("db").has_copy)

    await cluster.run("vm update db --node-label disk=ssd")  # No node has this label.
    await cluster.run("vm backup restore db --replace --labels-from-backup")
    spec = cluster.vm("db").spec
    assert (spec.labels, spec.placement.node_labels) == ({"old": "yes"}, {"disk": "ssd"})


async def test_a_deleted_vm_returns_as_itself(lan: OperatedCluster, user_data: str) -> None:
    await lan.run(f"vm create db {SMALL} {STATIC} {ROLE} {user_data} --smbios-serial SN-1")
    original = lan.vm("db")
    await lan.run("vm backup create db")
    await lan.run("vm delete db --force")

    assert "warning" not in await lan.run("vm backup restore db")
    restored = lan.vm("db")
    assert (restored.uuid, restored.spec) == (original.uuid, original.spec)
    assert restored.user_data_fingerprint == original.user_data_fingerprint
    assert restored.recent_backups and restored.recent_backups[-1].id in await lan.run("vm show db")
    await lan.run("vm clone db clone")
    assert not lan.vm("clone").user_data_fingerprint

    for options in ("--replace", "--keep-identity"):
        refusal = await lan.run(f"vm backup restore db --new-identity {options}", code=None)
        assert "cannot be combined" in refusal
    await lan.run("vm delete db")
    await lan.run("vm backup restore db --new-identity")
    assert lan.vm("db").uuid != original.uuid and not lan.vm("db").spec.static_ips


async def test_a_copy_takes_no_role_address_or_first_boot(
    lan: OperatedCluster, user_data: str, network_config: str
) -> None:
    await lan.add_hosts("node2")
    await lan.run(f"vm create db {SMALL} {ROLE} {user_data} {network_config} --copies 1")
    await lan.run("vm update db --disk-iops-limit 500")
    await lan.run("vm backup create db")
    await lan.run(f"vm create staging {SMALL} {user_data} --nic network=lan --no-start")

    await lan.run("vm clone db clone --start")
    await lan.run("vm backup restore db --name copy --start")
    await lan.run("vm backup restore db --name staging --replace --start")
    await lan.run("vm rename db db-old")
    await lan.run("vm backup restore db --start")

    for name in ("clone", "copy", "staging", "db"):
        vm = lan.vm(name)
        assert not (vm.spec.labels or vm.spec.protect.copies or vm.spec.placement.apart), name
        assert not (vm.spec.network_config or vm.user_data_fingerprint), name
        assert (vm.spec.autostart, vm.spec.ha) == (Autostart.PREVIOUS, HaMode.NONE)
        assert vm.spec.disk_limit_iops == (0 if name == "staging" else 500)


async def test_a_clone_of_a_template_that_never_started_runs_its_user_data(
    cluster: OperatedCluster, user_data: str
) -> None:
    await cluster.run(f"vm create template {SMALL} {user_data} --no-start")
    await cluster.run("vm clone template web")
    assert cluster.vm("web").user_data_fingerprint == cluster.vm("template").user_data_fingerprint


async def test_an_undeleted_vm_is_itself_or_has_the_policy_of_a_copy(lan: OperatedCluster) -> None:
    await lan.run("cluster retention --keep 1d")
    await lan.run(f"vm create db {SMALL} {STATIC} {ROLE}")
    original = lan.vm("db")
    await lan.run("vm delete db --force")
    await lan.run("vm undelete db")
    assert lan.vm("db").spec == original.spec

    await lan.run("vm delete db")
    await lan.run(f"vm create other {SMALL} {STATIC}")
    refusal = await lan.run("vm undelete db", code=1)
    assert "192.0.2.21 of VM db is no longer available, because VM other has it" in refusal
    assert "--as" in refusal
    await lan.run("vm undelete db --as old")
    old = lan.vm("old")
    assert (old.uuid, old.spec.labels, old.spec.autostart) == (original.uuid, {}, "previous")


async def test_an_address_in_a_network_config_is_not_given_out_twice(
    lan: OperatedCluster, network_config: str
) -> None:
    await lan.run(f"vm create db {SMALL} {network_config}")
    await lan.run(f"vm create web {SMALL} --nic network=lan --no-start")
    for line in (
        f"vm create twin {SMALL} {network_config}",
        f"vm create twin {SMALL} {STATIC}",
        f"vm clone db twin {network_config}",
        f"vm update web {STATIC}",
    ):
        assert "192.0.2.21 is in use by VM db" in await lan.run(line, code=1)

    await lan.run(f"vm clone db twin {network_config} --allow-duplicate-addresses")
    await lan.run("vm backup create twin")
    await lan.run("vm snapshot create twin off")
    await lan.run("vm update twin --no-allow-duplicate-addresses")
    for line in (
        "vm start twin",
        "vm snapshot revert twin off --power running",
    ):
        assert "VM db is running with 192.0.2.21" in await lan.run(line, code=1)
    await lan.run("vm backup create db")
    await lan.run("vm delete db --force")
    await lan.run("vm start twin")
    assert "VM twin is running with" in await lan.run("vm backup restore db --start", code=1)


async def test_a_revert_does_not_bring_back_the_address_of_another_vm(lan: OperatedCluster) -> None:
    await lan.run(f"vm create db {SMALL} {STATIC}")
    await lan.run("vm snapshot create db before")
    await lan.run(f"vm update db {STATIC.replace('.21/', '.22/')}")
    refusal = await lan.run(f"vm create web {SMALL} {STATIC}", code=1)
    assert "the guest of VM db still uses 192.0.2.21: restart that VM first" in refusal
    await lan.run("vm restart db")
    await lan.run(f"vm create web {SMALL} {STATIC}")

    assert "now in use by VM web" in await lan.run("vm snapshot revert db before", code=1)

    await lan.run("vm snapshot revert db before --power stopped")
    await lan.run("vm start db")
    assert lan.vm("db").report.addresses == ("192.0.2.22",)


async def test_a_restore_without_a_node_is_placed_like_a_new_vm(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.install_host("node3").start()
    cluster["node3"].settings["backup.stores.nas"] = str(cluster.root / "other-nas")
    await cluster["node3"].restart()
    await cluster.join("node3", MemberRole.LEARNER)
    await cluster.run("vm backup init nas --node node3")
    data = await cluster.add_vm("db")
    await cluster.run("vm backup create db")
    await cluster.run("node cordon node1")

    await cluster.run("vm backup restore db --name copy")
    assert (cluster.vm("copy").node, cluster.read("copy")) == ("node2", data)

    await cluster.run("node cordon node2")
    assert "cordoned" in await cluster.run("vm backup restore db --name second", code=1)


async def test_a_schedule_keeps_yearly_backups(cluster: OperatedCluster) -> None:
    await cluster.run("vm backup schedule set nightly --all --at 02:30 --keep-yearly 3")
    assert "yearly 3" in await cluster.run("vm backup schedule show nightly")
    await cluster.run("vm backup schedule set nightly --keep-yearly 0")
    assert cluster.state.schedules["nightly"].spec.keep == Retention()
