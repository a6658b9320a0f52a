"""The current daemon uses the resources that version 0.17.0 has added."""

from __future__ import annotations

import json

import pytest

from blixard.client.blocking import Client
from blixard.hypervisor.fake.content import DiskContent
from blixard.hypervisor.host.layout import Layout
from blixard.model.vm import WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.system.compatibility import work_0_17
from tests.system.compatibility.test_data import differences, start_on_release_data
from tests.system.compatibility.version import V0_17
from tests.system.compatibility.work_0_17 import BACKED_UP, OVERLAID, REPLACED, describe

pytestmark = pytest.mark.slow


def surviving_writes(daemon: DaemonProcess, client: Client) -> list[tuple[int, bytes]]:
    disk = DiskContent(Layout(daemon.data_dir).vm(client.vm("restoring").uuid).disk)
    writes = (BACKED_UP, REPLACED, OVERLAID)
    return [(offset, data) for offset, data in writes if disk.read(offset, len(data)) == data]


def test_old_verdicts_and_devices_remain_and_old_live_restore_finishes(daemons: Daemons) -> None:
    daemon = start_on_release_data(daemons(), V0_17)
    work_0_17.toggle_damage(daemon.root / "nas" / (daemon.data_dir / "damaged-pack").read_text())
    before = json.loads((daemon.data_dir / "seen-0.17.json").read_text())
    verdicts = [point["verdict"] for point in before["backup_points"]]
    assert verdicts == ["drill_passed", "verified", "drill_failed", "damaged"]
    assert "render" in [device["vm"] for device in before["devices"]]
    with Client(daemon.endpoint) as client:
        assert list(differences(before, describe(client))) == []
        client.wait_vm("restoring", [WaitCondition.COPIED], timeout_seconds=600.0)
        assert surviving_writes(daemon, client) == [BACKED_UP, OVERLAID]


@pytest.mark.long
def test_cancelling_an_old_live_restore_returns_the_replaced_disk(daemons: Daemons) -> None:
    daemon = start_on_release_data(daemons(), V0_17)
    with Client(daemon.endpoint) as client:
        client.cancel_live_copy("restoring", discard_writes=True)
        client.wait_vm("restoring", [WaitCondition.STOPPED], timeout_seconds=600.0)
        client.start_vm("restoring")
        client.wait_vm("restoring", [WaitCondition.RUNNING], timeout_seconds=600.0)
        assert surviving_writes(daemon, client) == [BACKED_UP, REPLACED]
