"""The resources that version 0.17.0 has added: its data, and its client, CLI and collection."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.hypervisor.fake.content import DiskContent
from blixard.hypervisor.host.layout import Layout
from blixard.model.vm import WaitCondition
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility import work_0_17
from tests.system.compatibility.cluster_0_13 import create_storage
from tests.system.compatibility.test_data import differences, start_on_release_data
from tests.system.compatibility.test_released_clients import run_playbook
from tests.system.compatibility.version import V0_17, run_with, run_workload, run_workload_0_17
from tests.system.compatibility.work_0_17 import BACKED_UP, OVERLAID, REPLACED, describe

pytestmark = pytest.mark.slow

PLAY = """
- hosts: localhost
  gather_facts: false
  tasks:
    - {name: Class, blixard.core.blixard_device_class: {name: nic, ids: ["8086:10ca"]}}
    - {name: Devices, blixard.core.blixard_device_info: {}}
    - {name: Cancel, blixard.core.blixard_vm_live_copy: {name: restoring, state: cancelled}}
    - {name: Cluster, blixard.core.blixard_cluster_info: {}}
"""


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


@pytest.mark.long
def test_client_cli_and_collection_of_0_17_work(daemons: Daemons, tmp_path: Path) -> None:
    old_version = extract_version(
        V0_17.commit, tmp_path / "earlier", "blixard", "ansible_collections"
    )
    daemon = daemons(settings=work_0_17.SETTINGS)
    daemon.settings |= create_storage(old_version, daemon.root)
    daemon.start()
    run_workload(old_version, "fill", daemon.endpoint, str(tmp_path))
    with Client(daemon.endpoint) as client:
        client.init_vm_backup_store()
        directories = str(daemon.data_dir), str(daemon.root / "nas")
        run_workload_0_17(old_version, "fill", daemon.endpoint, *directories)
        replies = json.loads(run_workload_0_17(old_version, "look", daemon.grpc_endpoint))
        assert list(differences(replies, describe(client))) == []
    for args, expected in (
        ("status", "restoring"),
        ("vm list", "(live restore)"),
        ("vm recovery-points checked", "damaged"),
        ("device list", "render"),
    ):
        command = ("-m", "blixard.cli", *args.split())
        assert expected in run_with(old_version, *command, BLIXARD_ENDPOINT=daemon.endpoint)
    for changed in (2, 0):
        recap = run_playbook(old_version, daemon, tmp_path, PLAY)
        assert f"changed={changed} unreachable=0 failed=0" in recap
