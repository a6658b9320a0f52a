"""After all hosts are lost, ``blixard cluster recovery`` brings the VMs back."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.vm import VmState
from tests.support.clusters.site import Site, run_cli
from tests.support.programs.daemon import DaemonProcess
from tests.support.simulation.site import blocking
from tests.support.vm.backups import seeded_bytes
from tests.support.vm.installer import installer_iso
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

RESTORE_VMS = "cluster recovery restore-vms"


def prepare(node: DaemonProcess, directory: Path, *pools: str) -> None:
    """Create the store, three images, and the pools ``shared`` and ``local`` if requested."""
    images = {"tiny": seeded_bytes("tiny"), "base": seeded_bytes("base"), "iso": installer_iso(b"")}
    with Client(node.endpoint) as client:
        client.init_vm_backup_store("nas")
        for name, content in images.items():
            (directory / name).write_bytes(content)
            client.upload_image(directory / name, name, "1")
    for name in pools:
        (directory / name).mkdir()
        shared = "--shared" if name == "shared" else ""
        run_cli(node, f"pool create {name} --path {directory / name} --plain-directory {shared}")


@pytest.mark.real_time
@blocking
def test_vms_of_two_lost_nodes_are_restored_on_one_host(site: Site, tmp_path: Path) -> None:
    first = site.host("n1")
    nodes = {"n1": first, "n2": site.host("n2", first)}
    prepare(first, tmp_path)
    data = {}
    for order, (name, node) in enumerate(reversed(nodes.items())):
        options = f"--node {name} --volume {name},size=1MiB --autostart-order {order}"
        run_cli(first, f"vm create {name} --image tiny {options}")
        data |= {disk: site.write(node, disk, disk) for disk in (f"vm/{name}", f"volume/{name}")}
    run_cli(first, "vm backup create --all")
    site.save(first)
    for node in nodes.values():
        node.kill()

    new = site.restored_host("n1")
    refusal = run_cli(new, RESTORE_VMS, fails=True)
    assert "n2 has not joined" in refusal and "may run VM n1" in refusal
    run_cli(new, f"{RESTORE_VMS} --hosts-are-off --no-start")
    output = run_cli(new, f"{RESTORE_VMS} --hosts-are-off")
    assert output.index("n2: started") < output.index("n1: started")
    assert "n1: restored" not in output
    run_cli(new, "cluster remove n2 --data-lost --yes")
    assert {disk: site.read(new, disk) for disk in data} == data


@pytest.mark.long
@pytest.mark.timeout(1200)
@blocking
def test_only_lost_disks_are_replaced(site: Site, tmp_path: Path) -> None:
    old = site.host("n1")
    prepare(old, tmp_path, "shared", "local")
    run_cli(old, "volume create kept --size 1MiB --pool shared")
    run_cli(old, "volume create lost --size 1MiB")
    run_cli(old, "vm create kept --image base --pool shared --volume lost --cdrom iso")
    run_cli(old, "vm create lost --image tiny --pool local --volume kept --deletion-protection")
    run_cli(old, "vm create desk --disk 8MiB --cdrom iso")
    data = {disk: site.write(old, disk, disk) for disk in ("vm/lost", "volume/lost", "vm/desk")}
    run_cli(old, "vm backup create --all")
    run_cli(old, "vm create unsaved --image tiny")
    site.save(old)
    run_cli(old, "vm create newer --image tiny")
    data |= {disk: site.write(old, disk, disk) for disk in ("vm/kept", "volume/kept", "vm/newer")}
    run_cli(old, "vm backup create newer")
    old.kill()
    shutil.rmtree(tmp_path / "local")
    (tmp_path / "local").mkdir()

    (tmp_path / "settings").write_text(f'[backup.stores]\nnas = "{tmp_path}/nas"\n')
    plan = run_cli(old, f"cluster recovery plan {tmp_path}/state --settings {tmp_path}/settings")
    assert "desk: loses the changes since backup" in plan
    assert "keeps volume kept in pool shared" in plan
    assert "unsaved: loses ALL data" in plan
    assert "newer: is newer than the state" in plan

    new = site.restored_host("n1")
    assert "is not lost" in run_cli(new, f"{RESTORE_VMS} --lost-pool shared", fails=True)
    output = run_cli(new, f"{RESTORE_VMS} --add newer --timeout 2m", fails=True)
    assert "4 of 5 VMs are recovered" in output, output
    assert "restored image tiny" not in output
    assert {disk: site.read(new, disk) for disk in data} == data
    with Client(new.endpoint) as client:
        vms = client.list_vms()
        wait_until(
            lambda: [volume.name for volume in client.volumes()],
            "the temporary volume of the image's restore is deleted",
            holds=lambda names: names == ["kept", "lost"],
        )
    running = [vm.spec.name for vm in vms if vm.status.state is VmState.RUNNING]
    assert running == ["desk", "kept", "lost"]
    run_cli(new, "vm delete unsaved --force --yes")
    assert not json.loads(run_cli(new, f"{RESTORE_VMS} --add newer --output json"))["changed"]


@blocking
def test_stopped_vms_are_defined_when_their_lost_image_is_back(site: Site, tmp_path: Path) -> None:
    old = site.host("n1")
    prepare(old, tmp_path, "shared")
    for name in ("first", "second"):
        run_cli(old, f"vm create {name} --image tiny --pool shared --no-start")
    run_cli(old, "vm backup create --all")
    site.save(old)
    old.kill()
    for copy in (tmp_path / "shared").rglob("images"):
        shutil.rmtree(copy)

    new = site.restored_host("n1")
    assert "restored image tiny" in run_cli(new, RESTORE_VMS)
    with Client(new.endpoint) as client:
        assert [vm.status.state for vm in client.list_vms()] == [VmState.STOPPED] * 2
    assert not json.loads(run_cli(new, f"{RESTORE_VMS} --output json"))["changed"]


@pytest.mark.long
@blocking
def test_vm_of_a_lost_pool_is_restored_only_on_request(site: Site, tmp_path: Path) -> None:
    old = site.host("n1")
    prepare(old, tmp_path, "shared")
    run_cli(old, "vm create web --image tiny --pool shared --volume data,size=1MiB")
    data = {disk: site.write(old, disk, disk) for disk in ("vm/web", "volume/data")}
    run_cli(old, "vm backup create web")
    run_cli(old, "vm snapshot create web before")
    site.save(old)
    old.kill()
    shutil.rmtree(tmp_path / "shared")

    new = site.restored_host("n1")
    assert "--lost-pool shared" in run_cli(new, f"{RESTORE_VMS} --timeout 5s", fails=True)
    run_cli(new, f"{RESTORE_VMS} --lost-pool shared")
    assert {disk: site.read(new, disk) for disk in data} == data


@blocking
def test_live_recovery_starts_vms_before_the_other_restores(site: Site, tmp_path: Path) -> None:
    old = site.host("n1")
    prepare(old, tmp_path, "shared")
    run_cli(old, "vm create archive --image base --no-start")
    run_cli(old, "vm create web --image tiny --volume data,size=1MiB --autostart-order 1")
    run_cli(old, "vm create web2 --image tiny --autostart-order 1")
    run_cli(old, "vm create pooled --image base --pool shared --autostart-order 2")
    disks = ("vm/archive", "vm/web", "vm/web2", "volume/data", "vm/pooled")
    data = {disk: site.write(old, disk, disk) for disk in disks}
    run_cli(old, "vm backup create --all")
    site.save(old)
    pooled_disk = site.disk(old, "vm/pooled")
    old.kill()
    pooled_disk.unlink()

    new = site.restored_host("n1")
    output = run_cli(new, f"{RESTORE_VMS} --live")
    events = ("web: restoring all disks", "web: started", "pooled: started", "archive: restored")
    assert sorted(events, key=output.index) == list(events), output
    assert "pooled: cannot be restored live" in output
    assert {disk: site.read(new, disk) for disk in data} == data
    assert not json.loads(run_cli(new, f"{RESTORE_VMS} --live --output json"))["changed"]
