"""Turning the replication of one volume off and on, with the real loops in one process."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.fake import content
from blixard.model.replicated.commands import ReportVolume
from blixard.model.standby import ReportStandbys
from blixard.model.vm import DiskSpec
from blixard.model.volume import MIB, VolumeReport, VolumeState
from tests.replication.test_failover import fail_over, stop_source, wait_running, with_volume
from tests.replication.test_replication import VOLUME, Guest, guest

__all__ = ["guest"]

INCLUDED = DiskSpec(volume="data", size_mib=4)
EXCLUDED = replace(INCLUDED, replicate=False)
BLANK: tuple[int, dict[int, bytes]] = (4 * MIB, {})


async def exclude(guest: Guest) -> None:
    guest.change(spec={"disks": (EXCLUDED,)})
    await guest.until(lambda: not guest.replica.volumes)


async def test_volume_that_is_replicated_again_has_the_writes_in_between(guest: Guest) -> None:
    await with_volume(guest)
    await exclude(guest)
    content.write(guest.hosts["n1"].layout.volume(VOLUME.uuid), 2 * MIB, b"while left out")
    await guest.replicate()
    assert guest.replica.volumes == ()
    guest.change(spec={"disks": (INCLUDED,)})
    await guest.until(lambda: guest.replica.volumes)
    assert await guest.promoted_disks() == guest.disks()


async def test_failover_uses_a_replica_that_still_has_the_volume(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    replicated = guest.disks()
    await stop_source(guest, monkeypatch)
    guest.change(spec={"disks": (EXCLUDED,)})
    fail_over(guest)
    await wait_running(guest)
    assert guest.disks() == replicated


async def test_failover_succeeds_if_only_the_record_still_has_the_volume(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    outdated, report = guest.replica, VolumeReport(VolumeState.READY, size_mib=4)
    guest.hosts.commit(ReportVolume(name=VOLUME.name, uuid=VOLUME.uuid, report=report), "n1")
    await exclude(guest)
    await stop_source(guest, monkeypatch)
    guest.hosts.commit(ReportStandbys(guest.uuid, guest.vm.permit_epoch, (outdated,)))
    fail_over(guest)
    await wait_running(guest)
    assert guest.disks()[1] == BLANK


async def test_stale_file_on_the_new_node_does_not_become_the_volume(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    stale = guest.hosts[guest.replica.node].layout.volume(VOLUME.uuid)
    stale.parent.mkdir(exist_ok=True)
    stale.write_bytes(guest.hosts["n1"].layout.volume(VOLUME.uuid).read_bytes())
    await exclude(guest)
    await stop_source(guest, monkeypatch)
    fail_over(guest)
    await wait_running(guest)
    assert guest.disks()[1] == BLANK
