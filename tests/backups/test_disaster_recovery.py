"""After all hosts are lost, docs/operations/disaster-recovery.md restores the cluster and VMs."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.replicated.members import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, free_address, join
from tests.support.programs.command import run_command
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.vm.backups import BLOCK, seeded_bytes
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.slow

VMS = {"web1": "n1", "web2": "n2"}


def run_cli(daemon: DaemonProcess, line: str) -> None:
    result = run_command(*line.split(), BLIXARD_ENDPOINT=daemon.endpoint)
    assert result.returncode == 0, (line, result.stderr)


def disk(daemon: DaemonProcess, name: str) -> Path:
    return Layout(daemon.data_dir).vm(blixard(daemon, "vm", "show", name)["uuid"]).disk


def test_cluster_and_its_vms_are_restored(daemons: Daemons, tmp_path: Path) -> None:
    def installed(name: str) -> DaemonProcess:
        store = {"backup.stores": f"nas={tmp_path}/nas", "cluster.bind_address": free_address()}
        daemon = daemons(name=name, settings=store)
        daemon.start()
        return daemon

    old = {name: installed(name) for name in VMS.values()}
    first, originals = old["n1"], {}
    asyncio.run(join(first, old["n2"], MemberRole.VOTER))
    (tmp_path / "image").write_bytes(seeded_bytes("image"))
    run_cli(first, f"image import {tmp_path}/image --name tiny --version 1")
    run_cli(first, "vm backup init nas")
    for name, node in VMS.items():
        run_cli(old[node], f"volume create {name}-data --size 1MiB")
        run_cli(
            first, f"vm create {name} --image tiny:1 --node {node} --volume {name}-data --start"
        )
        path = disk(old[node], name)
        content.write(path, BLOCK, seeded_bytes(name))
        originals[name] = path.parent.name, content.DiskContent(path).blocks()
    run_cli(first, "vm backup create --all")
    run_cli(first, f"cluster backup {tmp_path}/state")
    shutil.copytree(first.data_dir / "pki", tmp_path / "pki")
    for lost in old.values():
        lost.kill()

    new = installed("n1")
    assert new.stop() == 0
    shutil.rmtree(new.data_dir / "pki")
    shutil.copytree(tmp_path / "pki", new.data_dir / "pki")
    subprocess.run([*new.command(), "--restore", tmp_path / "state", "--yes"], cwd=ROOT, check=True)
    new.start()

    async def has_lost_its_disk() -> bool:
        status = blixard(new, "vm", "show", "web1")["status"]
        return (status["state"], status["addresses"]) == ("failed", []) and status["root_disk_lost"]

    asyncio.run(until(has_lost_its_disk, ignore=is_unavailable))
    run_cli(new, "cluster remove n2 --data-lost --yes")
    run_cli(new, "vm delete web1 --force --yes")
    run_cli(new, "volume delete web1-data --yes")
    for name in VMS:
        run_cli(new, f"vm backup restore {name} --keep-identity --start")
        path = disk(new, name)
        assert (path.parent.name, content.DiskContent(path).blocks()) == originals[name]
    volumes = blixard(new, "volume", "list")
    assert [volume["name"] for volume in volumes] == ["web1-data", "web2-data"]
