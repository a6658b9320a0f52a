"""Single files are read from the real file systems in a backup, by the sandboxed browser."""

from __future__ import annotations

import asyncio
import hashlib
import io
import os
import signal
import tarfile
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Any

import pytest

from blixard.backups.browser.qcow2 import Qcow2Reader
from blixard.backups.keys import create_key
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import Code, Reason
from blixard.model.vm import WaitCondition
from blixard.model.vm_backup import FileKind
from tests.backups.test_restore import OTHER
from tests.support.clusters.in_process_node import CALL_KEYWORDS, InProcessNode
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    disk,
    disks,
    expect_error,
    seeded_bytes,
    store_files,
    store_path,
    volume,
)
from tests.support.vm.file_systems import HOSTS, MIB, ext4, partitioned, run
from tests.system.permissions.test_actions import set_policy

pytestmark = pytest.mark.slow

LARGE = seeded_bytes("large", 2 * MIB + 1)


@pytest.fixture
def key(tmp_path: Path) -> Path:
    create_key(tmp_path / "nas.key")
    return tmp_path / "nas.key"


async def back_up_volume(node: InProcessNode, image: Path) -> None:
    content.zero(volume(node, "data"), 0, 32 * MIB)
    content.write(volume(node, "data"), 0, image.read_bytes())
    await back_up(node)


async def browse(node: InProcessNode, path: str = "", **fields: Any) -> r.BrowseVmBackupReply:
    outer = {key: fields.pop(key) for key in CALL_KEYWORDS if key in fields}
    request = r.BrowseVmBackupRequest(**{"name": "web1", "disk": "data", "path": path} | fields)
    reply: r.BrowseVmBackupReply = await node.call("VmService/BrowseVmBackup", request, **outer)
    return reply


async def read(node: InProcessNode, path: str, **fields: Any) -> bytes:
    outer = {key: fields.pop(key) for key in CALL_KEYWORDS if key in fields}
    request = r.ReadVmBackupFileRequest(**{"name": "web1", "disk": "data", "path": path} | fields)
    parts = [part async for part in node.stream("VmService/ReadVmBackupFile", request, **outer)]
    data = b"".join(part.data for part in parts)
    assert parts[-1].sha256 == hashlib.sha256(data).hexdigest()
    return data


async def read_archive(node: InProcessNode, path: str, **fields: Any) -> dict[str, bytes | str]:
    """Return the content or the link target of each member, and '' for a directory."""
    with tarfile.open(fileobj=io.BytesIO(await read(node, path, **fields))) as archive:
        members = archive.getmembers()
        assert len(members) == len(set(archive.getnames()))
        return {
            member.name: archive.extractfile(member).read() if member.isreg() else member.linkname  # type: ignore[union-attr]
            for member in members
        }


async def test_files_are_listed_read_and_audited(node: InProcessNode, tmp_path: Path) -> None:
    image = ext4(tmp_path, {"srv/large": LARGE, "srv/gone": b"deleted", "srv/empty": b""})
    far = "/srv" + "/." * 40 + "/../../../etc/hosts"
    commands = f"cd srv\nrm gone\nsymlink link {far}\nmknod pipe p\nsif large mode 0100640\n"
    run("debugfs", "-w", "-f", "-", image, given=commands)
    await back_up_volume(node, image)
    before = node.vm("web1"), disks(node)

    listing = await browse(node, "/srv")
    assert [(file.name, file.kind) for file in listing.files] == [
        *(("empty", FileKind.FILE), ("large", FileKind.FILE)),
        *(("link", FileKind.SYMLINK), ("pipe", FileKind.OTHER)),
    ]
    assert (listing.files[1].size_bytes, listing.files[1].mode) == (len(LARGE), 0o640)
    assert [(each.number, each.file_system) for each in listing.partitions] == [(1, "ext4")]
    assert await read(node, "/srv/link") == HOSTS, "the link stays inside the guest's file system"
    assert await read_archive(node, "/srv") == {
        ".": "",
        "./empty": b"",
        "./large": LARGE,
        "./link": far,
    }
    assert (await expect_error(read(node, "/srv/gone"))).code is Code.NOT_FOUND
    assert (node.vm("web1"), disks(node)) == before
    events = node.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    log = [item.event async for item in events if item.event.method.endswith("ReadVmBackupFile")]
    assert (log[0].resource, log[0].fields[0]) == ("vm/web1", "read data::/srv/link")


async def test_a_root_disk_is_read_through_its_image(node: InProcessNode, tmp_path: Path) -> None:
    system = ext4(tmp_path, {"large": LARGE})
    run("mkfs.vfat", "-n", "EFI", "-C", tmp_path / "efi", 1024)
    run("mcopy", "-i", tmp_path / "efi", tmp_path / "tree/etc/hosts", "::Boot File.cfg")
    table = "label: gpt\ndisk15: start=1MiB, size=1MiB\ndisk1: start=2MiB, size=4MiB\n"
    raw = partitioned(tmp_path / "disk", table, {1: tmp_path / "efi", 2: system}, size_mib=8)
    run("qemu-img", "convert", "-c", "-O", "qcow2", raw, tmp_path / "image")
    await node.upload((tmp_path / "image").read_bytes(), name="system")
    await node.apply("web2", image="system", disk_mib=8)
    await node.wait("web2", WaitCondition.DEFINED)
    start = raw.read_bytes().index(HOSTS, 2 * MIB) // BLOCK * BLOCK
    changed = raw.read_bytes()[start : start + BLOCK].replace(HOSTS, HOSTS.upper())
    content.write(disk(node, "web2"), start, changed)
    await back_up(node, "web2")

    assert await read_archive(node, "/", name="web2", disk="") == {
        **dict.fromkeys([".", "./etc", "./lost+found"], ""),
        "./etc/hosts": HOSTS.upper(),
        "./large": LARGE,
    }
    efi = await browse(node, name="web2", disk="", partition=15)
    assert {each.number: each.file_system for each in efi.partitions} == {1: "ext4", 15: "fat12"}
    assert [file.name for file in efi.files] == ["Boot File.cfg"]


async def test_a_root_disk_without_an_image_is_read(node: InProcessNode, tmp_path: Path) -> None:
    await node.apply("web2", disk_mib=8, boot_order=("network",))
    await node.wait("web2", WaitCondition.DEFINED)
    data = b"first" + bytes(MIB) + b"last"
    system = ext4(tmp_path, {"file": data.replace(b"\0", b"#")}).read_bytes()
    for start in range(0, len(system), BLOCK):
        # The skipped blocks belong to the file, and must be read from the empty base as zeros.
        if (block := system[start : start + BLOCK]).strip(b"#"):
            content.write(disk(node, "web2"), start, block)
    await back_up(node, "web2")
    restored = await read(node, "/file", name="web2", disk="")
    assert bytes(BLOCK) in restored
    assert restored.replace(b"#", b"\0") == data


@pytest.mark.parametrize(
    "options",
    [
        "-c",
        "-c -o compression_type=zstd",
        "-c -o cluster_size=512",
        "-o compat=0.10,cluster_size=2M",
        "-o extended_l2=on",
    ],
)
def test_qcow2_reader_agrees_with_qemu(tmp_path: Path, options: str) -> None:
    raw, image = tmp_path / "raw", tmp_path / "image"
    raw.write_bytes(b"text " * 51_200 + bytes(MIB) + seeded_bytes("qcow2", 3 * BLOCK + 512))
    run("qemu-img", "convert", *options.split(), "-O", "qcow2", raw, image)
    run("qemu-io", "-c", "write -z 64k 64k", "-c", "write -z 1290k 4k", "-c", "write 1m 2k", image)
    run("qemu-img", "convert", image, raw)
    stored, expected = image.read_bytes(), raw.read_bytes() + bytes(100_000)
    reader = Qcow2Reader(lambda at, length: stored[at : at + length].ljust(length, b"\0"))
    for offset in range(0, len(expected) - 50_001, 50_001):
        assert reader.read(offset, 50_001) == expected[offset : offset + 50_001]


async def test_tenants_roles_and_policies_apply(node: InProcessNode) -> None:
    await back_up(node)
    for call in (browse, read):
        assert (await expect_error(call(node, "/", **OTHER))).code is Code.NOT_FOUND
        assert (await expect_error(call(node, "/", role="viewer"))).code is Code.PERMISSION_DENIED
        assert (await expect_error(call(node, "etc"))).code is Code.INVALID_ARGUMENT
    for method in (
        *("VmService/RestoreVm", "VmService/ExportVm"),
        *("VmService/CopyFromVm", "VmImageService/GetVmImage"),
    ):
        await set_policy(node, f'forbid (principal, action == Action::"{method}", resource);')
        for call in (browse, read):
            assert (await expect_error(call(node, "/", disk=""))).reason == Reason.POLICY_FORBIDS


async def test_a_manipulated_directory_cannot_escape_the_archive(
    node: InProcessNode, tmp_path: Path
) -> None:
    image = ext4(tmp_path, {"d/UP_UP_escape": b"x", "d/twinB/file": b"y", "d/freed": b"z"})
    commands = "cd d\nsymlink twinA /etc\nsymlink self self\nln /d loop\nfreei freed\n"
    run("debugfs", "-w", "-f", "-", image, given=commands)
    data = image.read_bytes().replace(b"UP_UP_escape", b"../../escape")
    image.write_bytes(data.replace(b"twinA", b"twinB"))
    await back_up_volume(node, image)
    assert await read_archive(node, "/d") == {
        **dict.fromkeys([".", "./twinB"], ""),
        "./self": "self",
        "./twinB/file": b"y",
    }
    assert "loop of symbolic links" in (await expect_error(read(node, "/d/self"))).message


async def test_a_link_to_another_disk_is_explained(node: InProcessNode, tmp_path: Path) -> None:
    image = ext4(tmp_path, {"file": b"x"})
    run("debugfs", "-w", "-f", "-", image, given="symlink link /mnt/data/file\n")
    await back_up_volume(node, image)
    assert "link to '/mnt/data/file'" in (await expect_error(read(node, "/link"))).message


@pytest.mark.long
async def test_holes_and_preallocated_blocks_read_as_zeros(
    node: InProcessNode, tmp_path: Path
) -> None:
    (tmp_path / "tree").mkdir()
    with (tmp_path / "tree/sparse").open("wb") as sparse:
        for number in range(400):  # more extents than fit into one block
            sparse.seek(number * 16_384)
            sparse.write(seeded_bytes(number, 4096))
        sparse.truncate(20 * MIB)
    image = ext4(tmp_path, {"old": LARGE, "new": b""}, size_mib=5)
    commands = "rm old\nfallocate new 0 399\nsif new size 1638400\n"
    run("debugfs", "-w", "-f", "-", image, given=commands)
    await back_up_volume(node, image)
    assert await read(node, "/sparse") == (tmp_path / "tree/sparse").read_bytes()
    assert await read(node, "/new") == bytes(1_638_400)


@pytest.mark.long
async def test_ntfs_in_a_logical_partition(node: InProcessNode, tmp_path: Path) -> None:
    (tmp_path / "ntfs").write_bytes(bytes(8 * MIB))
    run("mkntfs", "--force", "--quick", tmp_path / "ntfs")
    for name, data in (("Größe.bin", LARGE), ("small.txt", HOSTS)):
        (tmp_path / "source").write_bytes(data)
        run("ntfscp", tmp_path / "ntfs", tmp_path / "source", name)
    table = "label: dos\n1MiB,12MiB\n13MiB,12MiB,E\n14MiB,8MiB,7\n"
    image = partitioned(tmp_path / "disk", table, {14: tmp_path / "ntfs"}, size_mib=32)
    await back_up_volume(node, image)
    listing = await browse(node)
    assert {each.number: each.file_system for each in listing.partitions} == {1: "", 5: "ntfs"}
    assert "partition 1 has no ext2" in listing.warnings[0]
    assert "1 unsupported, 5 ntfs" in (await expect_error(read(node, "/small.txt"))).message
    assert (await expect_error(browse(node, partition=2))).field == "partition"
    assert await read(node, "/GRÖßE.BIN", partition=5) == LARGE
    archive = await read_archive(node, "/", partition=5)
    assert archive == {".": "", "./Größe.bin": LARGE, "./small.txt": HOSTS}


@pytest.mark.long
async def test_a_large_directory_is_listed_in_part(node: InProcessNode, tmp_path: Path) -> None:
    files = {f"many/{number:0200}": b"" for number in range(4000)}
    await back_up_volume(node, ext4(tmp_path, files, size_mib=24))
    listing = await browse(node, "/many")
    assert f"its last {4000 - len(listing.files)} entries" in listing.warnings[0]
    assert len(await read_archive(node, "/many")) == 4001


@pytest.mark.long
async def test_damage_fails_only_the_files_that_it_affects(
    node: InProcessNode, tmp_path: Path
) -> None:
    await back_up_volume(node, ext4(tmp_path, {"large": LARGE}))
    (pack,) = store_files(store_path(node), "packs")
    data = bytearray(pack.read_bytes())
    data[len(data) // 2] ^= 1
    pack.write_bytes(data)
    assert "missing or damaged" in (await expect_error(read(node, "/large"))).message
    assert await read(node, "/etc/hosts") == HOSTS


def browsers() -> list[Path]:
    """The /proc directories of this process's browsers."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):  # The process has ended.
            is_child = f"\nPPid:\t{os.getpid()}\n".encode() in (process / "status").read_bytes()
            if is_child and b"backups.browser" in (process / "cmdline").read_bytes():
                found.append(process)
    return found


@pytest.mark.long
async def test_the_browser_is_unprivileged_and_ends_with_the_call(
    node: InProcessNode, tmp_path: Path
) -> None:
    await back_up_volume(node, ext4(tmp_path, {"large": LARGE * 4}, size_mib=16))
    request = r.ReadVmBackupFileRequest(name="web1", disk="data", path="/large")
    async with aclosing(node.stream("VmService/ReadVmBackupFile", request)) as parts:  # type: ignore[type-var]
        await anext(parts)
        (browser,) = browsers()
        status = dict(
            line.split(":\t", 1) for line in (browser / "status").read_text().splitlines()
        )
        assert "0" not in status["Uid"].split()
        assert (int(status["CapEff"], 16), status["NoNewPrivs"]) == (0, "1")
    assert not browsers()

    async def kill_while_reading() -> None:
        async for part in node.stream("VmService/ReadVmBackupFile", request):
            if part.file is not None:
                os.kill(int(browsers()[0].name), signal.SIGKILL)

    assert "crashed" in (await expect_error(kill_while_reading())).message
    node.pipeline.node_ctx.backups.browser_slots = asyncio.Semaphore(0)
    assert (await expect_error(browse(node))).code is Code.UNAVAILABLE
