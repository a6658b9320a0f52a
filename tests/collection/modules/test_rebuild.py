"""on_image_change and ``vm rebuild``, with a real daemon."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from blixard.cli.main import main
from blixard.client import Client
from tests.collection.modules.conftest import SMALL, Task
from tests.support.clusters.stray_data import delete_old_disks
from tests.support.programs.daemon import DaemonProcess


@pytest.fixture(autouse=True)
def running_vm(task: Task, daemon: DaemonProcess) -> Iterator[None]:
    """Start app1 with a static address, and add an image that is larger than the VM's disk."""
    (disk := daemon.root / "next.raw").write_bytes(b"2" * 2**21)
    task("image", name="next", version="2", path=str(disk))
    task("network", name="office", bridge="br0")
    nic = {"network": "office", "address": "192.0.2.21/24", "gateways": ["192.0.2.1"]}
    task("vm", name="app1", state="started", nics=[nic], **SMALL)
    yield
    task("vm", name="app1", state="absent", force=True)
    with Client(endpoint=daemon.endpoint) as client:
        delete_old_disks(client, data_lost=True)
    task("image", name="next", version="2", state="absent")
    task("network", name="office", state="absent")


def test_a_task_rebuilds_only_on_request(task: Task) -> None:
    task("backup", state="initialized")
    task("backup", name="app1")
    assert "on_image_change" in task("vm", name="app1", image="next:2", fails=True)["msg"]
    rebuild = partial(task, "vm", name="app1", image="next:2", on_image_change="rebuild")
    assert "exact version" in rebuild(image="next", fails=True)["msg"]
    assert "grow the disk" in rebuild(fails=True)["msg"]
    assert rebuild(image="later:1", check=True)["changed"]
    planned = rebuild(disk=2, check=True)
    assert planned["changed"] and planned["vm"]["status"]["state"] == "running"

    done = rebuild(disk=2, wait_for=["cloud_init"])
    assert done["diff"] == planned["diff"] and "image: next:2" in done["diff"]["after"]
    assert done["warnings"] == planned["warnings"] != []
    assert done["vm"]["status"]["addresses"] == ["192.0.2.21"]
    assert not rebuild(disk=2, nics=done["vm"]["spec"]["nics"])["changed"]
    points = task("recovery_point_info", name="app1")["recovery_points"]
    assert [point["kind"] for point in points] == ["disks", "old_disk", "backup"]
    task("vm_recover", name="app1", old_disk=done["old_disk"])
    assert not task("vm", name="app1", image="tiny:1", state="started")["changed"]
    task("backup", state="absent", backup=[points[-1]["id"]])


@pytest.mark.parametrize("check", [True, False])
def test_a_refused_rebuild_changes_nothing(task: Task, check: bool) -> None:
    task("vm_snapshot", name="app1", snapshot="s1")
    before = task("vm", name="app1")["vm"]["spec"]
    options = {"image": "next:2", "on_image_change": "rebuild", "labels": {"release": "two"}}
    refuse = partial(task, "vm", name="app1", check=check, fails=True, **options)
    assert "grow the disk" in refuse()["msg"]
    assert "has the snapshots s1" in refuse(disk=2)["msg"]
    assert "separate task" in refuse(disk=2, deletion_protection=True)["msg"]
    assert task("vm", name="app1")["vm"]["spec"] == before


def test_a_first_static_address_needs_no_restart_after_a_rebuild(task: Task) -> None:
    nics = task("vm", name="app1")["vm"]["spec"]["nics"]
    task("vm", name="app1", nics=[{"network": "office"}])
    plan = partial(task, "vm", name="app1", nics=nics, disk=2, check=True)
    assert plan()["restart_fields"] == ["nics"]
    assert not plan(image="next:2", on_image_change="rebuild")["reboot_required"]


def test_the_command_restarts_the_guest(
    task: Task, daemon: DaemonProcess, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(line: str) -> str:
        assert main(["--endpoint", daemon.endpoint, *line.split()]) == 0
        return "".join(capsys.readouterr())

    run("vm update app1 --disk 2 --nic network=office,address=192.0.2.12/24,gateway=192.0.2.1")
    assert "would be rebuilt" in run("vm rebuild app1 --image next:2 --dry-run")
    output = run("vm rebuild app1 --image next:2 --yes")
    assert "--old-disk" in output and output.count("has no user-data") == 1
    assert "root disk from tiny:1" in run("vm old-disk list")
    (vm,) = task("vm_info")["vms"]
    assert (vm["image"], vm["status"]["addresses"]) == ("next:2", ["192.0.2.12"])

    old_disk = run("vm old-disk list -q").strip()
    assert "app1 would return" in run(f"vm recover app1 --old-disk {old_disk} --dry-run")
    task("vm_retention", keep="1d")
    try:
        task("vm", name="app1", state="absent", force=True)
        assert old_disk not in run("vm purge app1 --yes"), "a purge deletes the old disk too"
    finally:
        task("vm_retention", keep="0")


def test_a_task_does_not_wait_for_cloud_init_in_a_stopped_vm(task: Task) -> None:
    wait = partial(task, "vm", wait_for=["cloud_init"], wait_timeout=1, **SMALL)
    task("vm", name="app1", state="stopped")
    for name in ("app1", "new"):
        assert "add state=started" in wait(name=name, fails=True)["msg"]
        assert "add state=started" in wait(name=name, check=True)["warnings"][-1]
