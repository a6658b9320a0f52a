"""The current daemon uses the resources that version 0.13.0 has added.

The data is that of node n1, from 0.13.0 or later. Node n2 was killed while it ran two armed VMs.
"""

from __future__ import annotations

import json

import pytest

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.security.sign_in import token_client
from tests.support.waiting import wait_until
from tests.system.compatibility.cluster_0_13 import check_disks, ha_disks
from tests.system.compatibility.test_data import differences, start_on_release_data
from tests.system.compatibility.version import V0_13, V0_16, V0_17, V0_18, V0_19
from tests.system.compatibility.work_0_13 import HA_VMS, describe, pool_disks

pytestmark = pytest.mark.slow


@pytest.fixture(
    params=[
        *(pytest.param(older, marks=pytest.mark.long) for older in (V0_13, V0_16, V0_17, V0_18)),
        V0_19,
    ],
    ids=lambda release: release.version,
)
def upgraded(daemons: Daemons, request: pytest.FixtureRequest) -> DaemonProcess:
    return start_on_release_data(daemons(), request.param)


def test_old_resources_are_unchanged_and_usable(upgraded: DaemonProcess) -> None:
    before = json.loads((upgraded.data_dir / "seen-0.13.json").read_text())
    assert all(before.values())
    assert [armed for _, _, armed, _ in before["ha"][1]] == [True, True]
    with Client(upgraded.endpoint) as client:
        assert list(differences(before, describe(client))) == []
        for group in client.security_groups():
            assert not client.set_security_group(group.spec).changed
        spec = VmSpec(
            name="new",
            image="base:1",
            memory_mib=64,
            pool="fast",
            nics=(NicSpec(network="backend"),),
            security_groups=("app",),
        )
        new = client.create_vm(spec, power=Power.RUNNING, on_node="n1")
        client.wait_vm("new", [WaitCondition.RUNNING], timeout_seconds=600.0)
        assert new.spec.nics[0].address != client.vm("app").spec.nics[0].address

        client.update_vm(VmSpec(name="app", pool="shared"))
        wait_until(lambda: client.vm("app").status.pool == "shared", "the disk has moved")
        old_disk = f"pools/fast/*/vms/{client.vm('app').uuid}/root.qcow2"
        wait_until(lambda: not any(upgraded.root.glob(old_disk)), "the old file is deleted")
        check_disks(pool_disks(client, upgraded.root / "pools", "app"))


def test_old_session_keeps_its_role_and_tenant(upgraded: DaemonProcess) -> None:
    with token_client(upgraded, (upgraded.data_dir / "session").read_text()) as browser:
        assert not browser.list_vms(), "all VMs belong to another tenant"
        assert browser.network("dmz").spec.tenant == "acme"
        with pytest.raises(BlixardError) as refusal:
            browser.create_volume("more", 16, tenant="acme")
    assert refusal.value.code is Code.PERMISSION_DENIED


def test_old_encrypted_store_is_restored_and_continued(upgraded: DaemonProcess) -> None:
    with Client(upgraded.endpoint) as client:
        assert [backup.incremental for backup in client.vm_backups("app")] == [False, True]
        client.restore_vm("app", new_name="again", node="n1", power=Power.STOPPED)
        client.wait_vm("again", [WaitCondition.DEFINED], timeout_seconds=600.0)
        (disk,) = client.vm("again").spec.disks
        wait_until(
            lambda: (client.vm("again").status.pool, client.volume(disk.volume).current_pool),
            "the restored disks are in the VM's pool",
            holds=lambda pools: pools == ("fast", "fast"),
        )
        check_disks(pool_disks(client, upgraded.root / "pools", "again"))
        assert client.backup_vm("app").incremental
        assert not any(item.problem for item in client.verify_vm_backups("app"))
    files = [path for path in (upgraded.root / "nas").rglob("*") if path.is_file()]
    assert not any(b"second" in path.read_bytes() for path in files)


def test_armed_vms_fail_over_to_an_old_replica_and_on_an_old_pool(upgraded: DaemonProcess) -> None:
    with Client(upgraded.endpoint) as client:
        for name in HA_VMS:
            client.recover_vm(name, "n1", host_is_off=True)
            client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=600.0)
            assert client.vm(name).node == "n1"
        check_disks(ha_disks(client, upgraded.root, upgraded))
