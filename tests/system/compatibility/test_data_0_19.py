"""The current daemon uses the resources that version 0.19.0 has added, with both engines."""

from __future__ import annotations

import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from blixard.backups import hints
from blixard.backups.directory import StoreDirectory
from blixard.backups.keys import load_cipher
from blixard.backups.store_io.path import Connection, StorePath
from blixard.backups.store_io.server import serve
from blixard.client.blocking import Client
from blixard.hypervisor.fake import content
from blixard.hypervisor.fake.content import DiskContent
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.vm import WaitCondition
from blixard.reconcile.vm import cloud_init_results
from tests.conftest import Daemons
from tests.support.clusters.etcd import Etcd
from tests.support.clusters.stray_data import listed_trash
from tests.support.waiting import wait_until
from tests.system.compatibility import work_0_18
from tests.system.compatibility.test_data import (
    differences,
    start_on_release_data,
    unpack_release_data,
)
from tests.system.compatibility.version import V0_19
from tests.system.compatibility.work_0_19 import WRITTEN, describe, subjects_of


@pytest.mark.slow
@pytest.mark.parametrize(
    "server", ["raft", pytest.param("etcd", marks=pytest.mark.long)], indirect=True
)
def test_old_addresses_markers_and_moved_volume_are_usable(
    daemons: Daemons, server: Etcd | None
) -> None:
    daemon = start_on_release_data(daemons(), V0_19, server=server)
    data = Layout(daemon.data_dir)
    before = json.loads((daemon.data_dir / "seen-0.19.json").read_text())
    assert all(before.values()) and before["standby_addresses"]["n3"]
    offset, written = WRITTEN
    with Client(daemon.endpoint) as client:
        assert list(differences(before, describe(client))) == []
        moved = DiskContent(data.volume(client.volume("moved").uuid))
        assert moved.read(offset, len(written)) == written

        with pytest.raises(BlixardError, match="newer data"):
            client.backup_vm("rolled-back")
        client.recover_vm("rolled-back", keep_disks=True)
        client.backup_vm("rolled-back")

        # A missing marker proves nothing, so only a rollback shows that markers are read.
        marker = data.former_capture_marker(f"vm-{client.vm('marked').uuid}")
        old_marker = marker.read_bytes()
        client.backup_vm("marked")
        marker.write_bytes(old_marker)
        with pytest.raises(BlixardError, match="newer data"):
            client.backup_vm("marked")
        assert subjects_of(client, "vm_rolled_back") == ["vm/marked"]

        client.restore_vm("marked", new_name="again", node="n1")
        client.wait_vm("again", [WaitCondition.DEFINED], timeout_seconds=600.0)
        restored = DiskContent(data.vm(client.vm("again").uuid).disk)
        assert restored.read(offset, len(written)) == written


@pytest.mark.slow
def test_old_marker_moves_to_its_disk_after_the_upgrade(daemons: Daemons) -> None:
    daemon = start_on_release_data(daemons(), V0_19)
    data = Layout(daemon.data_dir)
    with Client(daemon.endpoint) as client:
        name = f"vm-{client.vm('marked').uuid}"
        old_marker = data.former_capture_marker(name).read_bytes()
        for member in client.members().members:
            if member.name != "n1":  # The upgrade waits for these absent members.
                client.remove_member(member.name, data_lost=True)

        def backup_moves_marker() -> bool:
            client.backup_vm("marked")
            return not data.former_capture_marker(name).exists()

        wait_until(backup_moves_marker, lambda: daemon.log)
        assert subjects_of(client, "vm_rolled_back") == ["vm/rolled-back"]
        content.write(data.root_disk(client.vm("marked").uuid), 0, b"newer")
        client.backup_vm("marked")
        data.capture_marker(name).write_bytes(old_marker)
        with pytest.raises(BlixardError, match="newer data"):
            client.backup_vm("marked")


def test_old_cloud_init_results_are_read(daemons: Daemons) -> None:
    """A node treats a result that it cannot decode as missing, and reports no error."""
    data_dir = unpack_release_data(daemons(), V0_19).data_dir
    (saved,) = data_dir.glob("vms/*/console.log-result.json")
    log = saved.with_name("console.log")
    result = cloud_init_results.recall(log, json.loads(saved.read_text())["offset"])
    assert result and result.errors == ("Running module scripts-user failed",)
    assert cloud_init_results.of_snapshot(log, "with-memory") == result


def test_old_hints_name_the_packs_of_each_backup(daemons: Daemons) -> None:
    """A restore without a usable hint succeeds too, after it has indexed the whole store."""
    root = unpack_release_data(daemons(), V0_19).root
    ours, theirs = socket.socketpair()
    with ThreadPoolExecutor(1) as threads, ours:
        threads.submit(serve, theirs)
        path, cipher = StorePath(root / "nas", Connection(ours)), load_cipher(root / "nas.key")
        directory = StoreDirectory("nas", path, lambda: None, cipher)
        labels = directory.labels()
        assert len(labels) > 10
        assert all(hints.hinted_packs(directory, label) for label in labels)


@pytest.mark.slow
def test_volume_in_the_old_trash_is_adopted(daemons: Daemons) -> None:
    daemon, (offset, written) = start_on_release_data(daemons(), V0_19), work_0_18.WRITTEN
    with Client(daemon.endpoint) as client:
        (entry,) = listed_trash(client)
        volume = client.adopt_unused_data(entry.id).volume
        assert volume and volume.name == "trashed" and not listed_trash(client)
    disk = DiskContent(Layout(daemon.data_dir).volume(volume.uuid))
    assert disk.read(offset, len(written)) == written
