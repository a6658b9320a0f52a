"""Modules that write and read files: exports, imports and the backup of the state."""

from __future__ import annotations

import base64
import gzip
import hashlib
import http.client
import os
import subprocess
import tarfile
from functools import partial
from pathlib import Path

import pytest

from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, lines, reply
from ansible_collections.blixard.core.tests.unit.values import image
from blixard.state.nodes.state_backup import unpack
from tests.collection.modules.conftest import SMALL, Task, names, result_of
from tests.support.vm.archives import pack_tar
from tests.support.vm.ovf import disk_item, ovf_text


def test_vm_export_and_import_round_trip(task: Task, tmp_path: Path) -> None:
    archive = tmp_path / "wéb.tar"
    export = partial(task, "vm_export", name="a", dest=str(archive))
    assert export(check=True)["warnings"], "an earlier task may create the VM"
    task("vm", name="a", state="started", **SMALL)
    assert export(fails=True)["error"]["code"] == "failed_precondition"
    assert export(check=True)["warnings"], "an earlier task may stop the VM"
    task("vm", name="a", state="stopped")
    assert export(check=True)["changed"] and not list(tmp_path.iterdir())
    assert [export()["changed"] for _ in range(2)] == [True, False]
    assert archive.stat().st_mode & 0o777 == 0o600
    subprocess.run(["tar", "xf", archive], cwd=tmp_path, check=True)
    subprocess.run(["sha256sum", "--quiet", "-c", "SHA256SUMS"], cwd=tmp_path, check=True)

    task("vm", name="a", memory=96)
    assert not export(force=False)["changed"]
    assert '"memory_mib": 96' in export()["diff"]["after"]
    os.truncate(archive, archive.stat().st_size - 1)
    assert export()["changed"], "a truncated archive is rewritten"

    import_vm = partial(task, "vm_import", name="b", path=str(archive), vcpus=2, start=True)
    assert import_vm(check=True)["changed"] and names(task) == ["a"]
    created = import_vm(networks=["nat"])["vm"]
    assert [nic["network"] for nic in created["spec"]["nics"]] == ["nat"]
    assert (created["spec"]["memory_mib"], created["spec"]["vcpus"]) == (96, 2)
    assert created["status"]["state"] == "running"
    assert not import_vm()["changed"]
    archive.write_text("<html>")
    task("vm_import", fails=True, name="c", path=str(archive))
    assert export()["changed"], "an unrelated file is overwritten"


def test_an_ova_is_imported_with_another_root_disk(task: Task, tmp_path: Path) -> None:
    ova = tmp_path / "two.ova"
    disks = (("d1.img", b"one".ljust(1 << 20)), ("d2.img", b"two".ljust(2 << 20)))
    description = ovf_text(disk_item("d2", 1), disks=("d2",)).encode()
    ova.write_bytes(gzip.compress(pack_tar(("two.ovf", description), *disks)))
    created = task("vm_import", name="two", path=str(ova), root_disk="d2")["vm"]["spec"]
    assert (created["disk_mib"], [disk["size_mib"] for disk in created["disks"]]) == (2, [1])


def test_import_omits_zeros(task: Task, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ova, disk = tmp_path / "thin.ova", b"boot" + bytes((4 << 20) - 7) + b"end"
    ova.write_bytes(pack_tar(("thin.ovf", ovf_text().encode()), ("d1.img", disk)))
    sent, send = bytearray(), http.client.HTTPConnection.send

    def record(connection: http.client.HTTPConnection, data: bytes) -> None:
        sent.extend(data)
        send(connection, data)

    monkeypatch.setattr(http.client.HTTPConnection, "send", record)
    created = task("vm_import", name="thin", path=str(ova))["vm"]
    assert created["image_sha256"] == hashlib.sha256(disk).hexdigest()
    assert len(sent) < len(disk) / 100


def test_image_export_writes_a_sparse_file(task: Task, tmp_path: Path) -> None:
    source, dest = tmp_path / "source.raw", tmp_path / "dest.raw"
    source.write_bytes(bytes(4 << 20) + os.urandom(1 << 16) + bytes(4 << 20))
    export = partial(task, "image_export", name="holey", dest=str(dest))
    assert export(check=True)["warnings"]
    task("image", name="holey", path=str(source))
    assert export(check=True)["changed"] and not dest.exists()
    assert [export()["changed"] for _ in range(2)] == [True, False]
    assert dest.read_bytes() == source.read_bytes()
    assert dest.stat().st_blocks * 512 < 4 << 20
    failed = task("image_export", fails=True, name="holey", dest=str(tmp_path / "no" / "x"))
    assert failed["msg"].startswith("cannot write")


def test_a_damaged_download_leaves_the_old_file(api: ApiServer, tmp_path: Path) -> None:
    dest = tmp_path / "kept.raw"
    dest.write_text("old")
    api.script("VmImageService/GetVmImage", reply({"image": image()}))
    wrong = {"zeros": 0, "data": base64.b64encode(b"other").decode()}
    api.script("VmImageService/ExportVmImage", lines(wrong))
    result = result_of("image_export", fails=True, name="x", dest=str(dest), endpoint=api.endpoint)
    assert "damaged" in result["msg"]
    assert [file.read_text() for file in tmp_path.iterdir()] == ["old"]


def test_cluster_backup_contains_the_state(task: Task, tmp_path: Path) -> None:
    dest = tmp_path / "state.backup"
    backup = partial(task, "cluster_backup", dest=str(dest))
    assert backup(check=True)["changed"] and not dest.exists()
    backup()
    # The node's status reports also change the state, but not between every pair of calls.
    assert not all(backup()["changed"] for _ in range(10))
    task("vm", name="a", **SMALL)
    assert not backup(force=False)["changed"]
    assert backup()["changed"]
    assert unpack(dest.read_bytes()).vm("a") is not None


def test_support_archive_is_saved(task: Task, tmp_path: Path) -> None:
    dest = tmp_path / "support.tar.gz"
    save = partial(task, "support", dest=str(dest))
    assert save(check=True)["changed"] and not dest.exists()
    result = save()
    assert result["changed"] and dest.stat().st_mode & 0o777 == 0o600
    with tarfile.open(dest) as archive:
        paths = {name.partition("/")[2] for name in archive.getnames()}
    assert {"problems.json", "members.json", f"nodes/{result['nodes'][0]}/doctor.txt"} <= paths
    assert not save(force=False)["changed"]


def test_incomplete_support_archive_is_not_saved(api: ApiServer, tmp_path: Path) -> None:
    api.script("ProblemService/ExportSupportArchive", lines({"data": "AAAA", "sha256": ""}))
    result = result_of("support", fails=True, dest=str(tmp_path / "a"), endpoint=api.endpoint)
    assert "incomplete" in result["msg"]
    assert not list(tmp_path.iterdir())
