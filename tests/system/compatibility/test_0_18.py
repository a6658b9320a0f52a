"""The current daemon uses the resources that version 0.18.0 has added."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.hypervisor.fake.content import DiskContent
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.replicated import descriptions
from blixard.model.vm import WaitCondition
from tests.conftest import Daemons
from tests.daemon.cluster.test_members import run_recovery
from tests.support.waiting import wait_until
from tests.system.compatibility.test_data import (
    differences,
    start_on_release_data,
    unpack_release_data,
)
from tests.system.compatibility.version import (
    V0_18,
    V0_19,
    Release,
)
from tests.system.compatibility.work_0_18 import LOCK_OWNER, WRITTEN, describe


def has_old_data(disk: Path) -> bool:
    offset, data = WRITTEN
    return DiskContent(disk).read(offset, len(data)) == data


@pytest.mark.parametrize("release", [V0_18, V0_19], ids=lambda release: release.version)
def test_old_descriptions_are_read_completely(daemons: Daemons, release: Release) -> None:
    """A node treats a description that it cannot decode as missing, and reports no error."""
    paths = list(unpack_release_data(daemons(), release).data_dir.glob("descriptions/*"))
    assert {path.name.split("-")[0] for path in paths} == {"node", "old", "replica", "vm", "volume"}
    for stored in map(Path.read_bytes, paths):
        description = descriptions.decode(stored)
        assert description, stored
        encoded = descriptions.encode(description)
        assert list(differences(json.loads(stored), json.loads(encoded))) == []


@pytest.mark.slow
def test_old_lock_and_former_root_disk_are_usable(daemons: Daemons) -> None:
    daemon = start_on_release_data(daemons(), V0_18)
    before = json.loads((daemon.data_dir / "seen-0.18.json").read_text())
    assert all(before.values())
    before.pop("trash", None)
    del before["old_disks"][0]["paths"]  # The log names the directory in which the release ran.
    with Client(daemon.endpoint) as client:
        assert list(differences(before, describe(client))) == []

        with pytest.raises(BlixardError, match=LOCK_OWNER):
            client.acquire_maintenance_lock("bob")
        assert client.release_maintenance_lock(LOCK_OWNER).changed

        disk = Layout(daemon.data_dir).vm(client.stop_vm("rebuilt", force=True).uuid).disk
        client.wait_vm("rebuilt", [WaitCondition.STOPPED], timeout_seconds=600.0)
        assert not has_old_data(disk)
        client.recover_vm("rebuilt", old_disk=before["old_disks"][0]["id"])
        client.start_vm("rebuilt")
        client.wait_vm("rebuilt", [WaitCondition.RUNNING], timeout_seconds=600.0)
        assert has_old_data(disk)


@pytest.mark.slow
@pytest.mark.parametrize(
    "release",
    [V0_18, pytest.param(V0_19, marks=pytest.mark.long)],
    ids=lambda release: release.version,
)
def test_cluster_is_rebuilt_from_old_descriptions(daemons: Daemons, release: Release) -> None:
    """Only a signed description in the shared pool has the record of the VM ``ha-shared``."""
    daemon = unpack_release_data(daemons(), release)
    seen = json.loads((daemon.data_dir / "seen.json").read_text())
    shutil.rmtree(daemon.data_dir / "raft")
    run_recovery(daemon, "--rebuild", "--yes")
    daemon.start()
    with Client(daemon.endpoint) as client:
        expected = {vm["uuid"]: vm["spec"]["name"] for vm in seen["vms"]}
        assert "ha-shared" in expected.values()
        wait_until(
            lambda: {vm.uuid: vm.spec.name for vm in client.list_vms()},
            "the catch-up has found every VM",
            holds=lambda found: found == expected,
        )
