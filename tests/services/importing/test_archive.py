"""Exporting VMs to archives, importing them again, and refusing malformed archives."""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import subprocess
import tarfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET

from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.vm import DesiredState, NicSpec, Power, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks
from tests.support.vm.archives import checksum_file, pack_tar, valid_archive

W = WaitCondition
STARTED, STOPPED, ABSENT = DesiredState.STARTED, DesiredState.STOPPED, DesiredState.ABSENT
SECRET = "#cloud-config\npassword: correct-horse\n"
EXPORT, IMPORT = "VmService/ExportVm", "VmService/ImportVm"


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def create_vm(node: InProcessNode, **fields: Any) -> None:
    await node.apply(image="tiny", state=STOPPED, **fields)
    await node.wait("web1", W.DEFINED)
    disk = node.root / "vms" / node.vm("web1").uuid / "root.qcow2"
    with disk.open("a") as file:
        file.write("what the guest wrote\n")


async def exported(node: InProcessNode, name: str = "web1") -> bytes:
    parts = [part async for part in node.stream(EXPORT, r.ExportVmRequest(name=name))]
    data = b"".join(bytes(part.zeros) + part.data for part in parts)
    assert parts[-1].sha256 == hashlib.sha256(data).hexdigest()
    assert {part.total_bytes for part in parts if part.data or part.zeros} == {len(data)}
    return data


async def imported(
    node: InProcessNode, data: bytes, name: str = "", *, size: int = 5000, **fields: Any
) -> r.VmReply:
    call_options = {key: fields.pop(key) for key in ("request_id", "role") if key in fields}
    request = r.ImportVmRequest(**({"name": name} | fields))
    reply: r.VmReply = await node.call(
        IMPORT, request, body=iter_chunks(data, size), **call_options
    )
    return reply


async def test_exported_vm_is_imported_with_its_spec_and_disk(node: InProcessNode) -> None:
    nics = (NicSpec(), NicSpec(mac="52:54:00:00:00:77"))
    await create_vm(node, vcpus=2, memory_mib=256, labels={"a": "b"}, nics=nics, user_data=SECRET)
    before = node.vm("web1")
    data = await exported(node)
    assert b"correct-horse" not in data
    assert node.vm("web1") == before
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    await imported(node, data, power=Power.RUNNING)
    await node.wait("web1", W.RUNNING)
    after = node.vm("web1")
    assert after.uuid != before.uuid
    for field in ("vcpus", "memory_mib", "labels", "hostname", "disk_mib", "description"):
        assert getattr(after.spec, field) == getattr(before.spec, field), field
    assert [nic.network for nic in after.spec.nics] == ["user", "user"]
    assert NicSpec(mac="52:54:00:00:00:77") not in after.spec.nics
    assert after.sealed_user_data is UNSET
    (image,) = [item for item in node.state.images.values() if item.sha256 == after.image_sha256]
    assert image.key == after.image == after.spec.image == f"web1:vm-{image.sha256[:12]}"
    assert b"what the guest wrote" in node.images.path(image.sha256).read_bytes()


async def test_archive_works_with_tar_and_sha256sum(node: InProcessNode, tmp_path: Path) -> None:
    await create_vm(node)
    file = tmp_path / "web1.tar"
    file.write_bytes(await exported(node))
    unpacked = tmp_path / "there"
    unpacked.mkdir()
    subprocess.run(("tar", "-xf", str(file), "-C", str(unpacked)), check=True)
    subprocess.run(("sha256sum", "--strict", "-c", "SHA256SUMS"), cwd=unpacked, check=True)
    assert json.loads((unpacked / "vm.json").read_text())["spec"]["name"] == "web1"
    names = ("SHA256SUMS", "vm.json", "disk.raw")
    assert {path.name for path in unpacked.iterdir()} == set(names)
    again = tmp_path / "again.tar"
    subprocess.run(("tar", "-cf", str(again), "-C", str(unpacked), *names), check=True)
    await imported(node, again.read_bytes(), "web2")
    assert node.vm("web2").spec.hostname == "web2"


async def test_two_vms_of_one_archive_share_its_image(node: InProcessNode) -> None:
    await create_vm(node, hostname="www.example")
    data = await exported(node)
    await imported(node, data, "web2", vcpus=3)
    await imported(node, data, "web3", hostname="db.example", memory_mib=512)
    two, three = node.vm("web2"), node.vm("web3")
    assert two.image == three.image
    assert (two.spec.vcpus, two.spec.hostname) == (3, "web2"), "a copy has its own identity"
    assert (three.spec.memory_mib, three.spec.hostname) == (512, "db.example")
    assert len(node.state.images) == 2


async def test_repeated_import_is_answered_without_its_body(node: InProcessNode) -> None:
    await create_vm(node)
    data = await exported(node)
    request_id = node.new_id()
    first = await imported(node, data, "web2", request_id=request_id)
    second = await imported(node, b"", "web2", request_id=request_id)
    assert first.vm is not None and second.vm is not None
    assert first.vm.uuid == second.vm.uuid


async def test_export_is_refused_for_a_running_or_missing_vm_or_a_viewer(
    node: InProcessNode,
) -> None:
    async def export_error(name: str, role: Role = Role.ADMIN) -> BlixardError:
        return await refusal(anext(node.stream(EXPORT, r.ExportVmRequest(name=name), role=role)))  # type: ignore[call-overload]

    await node.apply("on", image="tiny", state=STARTED)
    await node.wait("on", W.RUNNING)
    error = await export_error("on")
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "name")
    assert "stop it first" in error.message
    assert (await export_error("none")).code is Code.NOT_FOUND
    assert (await export_error("a" * 10_000)).code is Code.INVALID_ARGUMENT
    assert (await export_error("on", Role.VIEWER)).code is Code.PERMISSION_DENIED
    assert node.calls["export_disk"] == 0


class EndlessExport:
    """Replaces the backend's disk export with one that runs until it is aborted."""

    def __init__(self, node: InProcessNode) -> None:
        self.begun = asyncio.Event()
        self.ended = asyncio.Event()
        node.backend.export_disk = self._export  # type: ignore[method-assign]

    async def _export(
        self, uuid: str, fd: int, on_progress: ProgressCallback
    ) -> ImageFormat | None:
        self.begun.set()
        try:
            while await on_progress(1, 2):
                await asyncio.sleep(0.01)
        finally:
            self.ended.set()
        return None


async def test_starting_the_vm_aborts_the_export(node: InProcessNode) -> None:
    await create_vm(node)
    EndlessExport(node)
    stream = node.stream(EXPORT, r.ExportVmRequest(name="web1"))
    assert (await anext(stream)).total_bytes == 0
    await node.apply(state=STARTED)

    async def rest() -> None:
        async for _ in stream:
            pass

    error = await refusal(rest())
    assert error.code is Code.FAILED_PRECONDITION
    assert "was started or deleted" in error.message
    await node.wait("web1", W.RUNNING)


async def test_disconnecting_caller_aborts_the_export(node: InProcessNode) -> None:
    await create_vm(node)
    slow = EndlessExport(node)
    async with aclosing(node.stream(EXPORT, r.ExportVmRequest(name="web1"))) as stream:  # type: ignore[type-var]
        await anext(stream)
        assert slow.begun.is_set()
    async with asyncio.timeout(60):
        await slow.ended.wait()


def files(data: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        return {m.name: archive.extractfile(m).read() for m in archive}  # type: ignore[union-attr]


def special(name: str, kind: bytes, target: str = "") -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.linkname = kind, target
    return info


def edited(manifest: bytes, **changes: Any) -> bytes:
    fields = json.loads(manifest)
    spec = changes.pop("spec", {})
    return json.dumps(fields | changes | {"spec": fields["spec"] | spec}).encode()


QCOW2_WITH_BACKING = (
    b"QFI\xfb\0\0\0\x03"
    + (512).to_bytes(8, "big")
    + (11).to_bytes(4, "big")
    + (16).to_bytes(4, "big")
    + (1 << 20).to_bytes(8, "big")
    + bytes(68)
    + (104).to_bytes(4, "big")
).ljust(512, b"\0") + b"/etc/passwd".ljust(65536, b"\0")

Make = Callable[[bytes, bytes, bytes], bytes]
HOSTILE: dict[str, tuple[Make, str]] = {
    "empty": (lambda s, m, d: b"", "is truncated"),
    "a disk image": (lambda s, m, d: QCOW2_WITH_BACKING, "not a tar archive"),
    "zeros": (lambda s, m, d: bytes(20480), "not a tar archive"),
    "text": (lambda s, m, d: b"hello\n" * 500, "not a tar archive"),
    "truncated in a header": (lambda s, m, d: pack_tar(("SHA256SUMS", s))[:300], "is truncated"),
    "without a manifest": (lambda s, m, d: pack_tar(("SHA256SUMS", s)), "not a tar archive"),
    "without a disk": (
        lambda s, m, d: pack_tar(("SHA256SUMS", s), ("vm.json", m)),
        "not a tar archive",
    ),
    "members in the wrong order": (
        lambda s, m, d: pack_tar(("vm.json", m), ("SHA256SUMS", s), ("disk.raw", d)),
        "where SHA256SUMS is expected",
    ),
    "an absolute path": (lambda s, m, d: pack_tar(("/etc/passwd", s)), "/etc/passwd"),
    "a path upwards": (
        lambda s, m, d: pack_tar(("SHA256SUMS", s), ("../vm.json", m)),
        "../vm.json",
    ),
    "a name of 10,000 characters": (
        lambda s, m, d: pack_tar(("x" * 10_000, s)),
        "file name that is too long",
    ),
    "a symbolic link": (
        lambda s, m, d: pack_tar(special("SHA256SUMS", tarfile.SYMTYPE, "/etc/passwd")),
        "not a regular file",
    ),
    "a hard link": (
        lambda s, m, d: pack_tar(
            ("SHA256SUMS", s), ("vm.json", m), special("disk.raw", tarfile.LNKTYPE, "vm.json")
        ),
        "not a regular file",
    ),
    "a device": (
        lambda s, m, d: pack_tar(
            ("SHA256SUMS", s), ("vm.json", m), special("disk.raw", tarfile.CHRTYPE)
        ),
        "not a regular file",
    ),
    "a directory": (
        lambda s, m, d: pack_tar(special("SHA256SUMS", tarfile.DIRTYPE)),
        "not a regular file",
    ),
    "a FIFO": (
        lambda s, m, d: pack_tar(special("SHA256SUMS", tarfile.FIFOTYPE)),
        "not a regular file",
    ),
    "a manifest twice": (
        lambda s, m, d: pack_tar(
            ("SHA256SUMS", s), ("vm.json", m), ("vm.json", m), ("disk.raw", d)
        ),
        "contains 'vm.json' where",
    ),
    "one member too many": (
        lambda s, m, d: pack_tar(
            ("SHA256SUMS", s), ("vm.json", m), ("disk.raw", d), ("disk.raw", d)
        ),
        "contains files other than",
    ),
    "an archive after it": (
        lambda s, m, d: valid_archive(m, d) + valid_archive(m, d),
        "trailing data after its end",
    ),
    "endless zeros": (
        lambda s, m, d: valid_archive(m, d) + bytes(1 << 20),
        "trailing data after its end",
    ),
    "a modified manifest": (
        lambda s, m, d: pack_tar(("SHA256SUMS", s), ("vm.json", m + b" "), ("disk.raw", d)),
        "SHA-256 of vm.json does not match",
    ),
    "a modified disk": (
        lambda s, m, d: pack_tar(("SHA256SUMS", s), ("vm.json", m), ("disk.raw", d[:-1] + b"?")),
        "disk.raw: checksum mismatch: expected",
    ),
    "malformed checksums": (
        lambda s, m, d: pack_tar(("SHA256SUMS", b"hello\n" * 9), ("vm.json", m), ("disk.raw", d)),
        "format of sha256sum",
    ),
    "checksums of extra files": (
        lambda s, m, d: pack_tar(
            ("SHA256SUMS", s + b"0" * 64 + b"  passwd\n"), ("vm.json", m), ("disk.raw", d)
        ),
        "does not list exactly",
    ),
    "a sum twice": (
        lambda s, m, d: pack_tar(("SHA256SUMS", s + s), ("vm.json", m), ("disk.raw", d)),
        "format of sha256sum",
    ),
    "huge sums": (lambda s, m, d: pack_tar(("SHA256SUMS", s * 100)), "the maximum is 4096"),
    "a huge manifest": (
        lambda s, m, d: valid_archive(m + b" " * (4 << 20), d),
        "the maximum is 4194304",
    ),
    "no JSON": (lambda s, m, d: valid_archive(b"{", d), "has an invalid vm.json"),
    "deep JSON": (lambda s, m, d: valid_archive(b"[" * 100_000, d), "has an invalid vm.json"),
    "JSON that is not UTF-8": (
        lambda s, m, d: valid_archive(b'{"kind": "\xff"}', d),
        "has an invalid vm.json",
    ),
    "an unknown field": (
        lambda s, m, d: valid_archive(edited(m, extra=1), d),
        "has an invalid vm.json",
    ),
    "another kind": (lambda s, m, d: valid_archive(edited(m, kind="zip"), d), "of kind"),
    "a newer version": (lambda s, m, d: valid_archive(edited(m, version=2), d), "version 2"),
    "an image": (
        lambda s, m, d: valid_archive(edited(m, spec={"image": "x"}), d),
        "image or user-data",
    ),
    "secrets": (lambda s, m, d: valid_archive(edited(m, spec={"user_data": "x"}), d), "user-data"),
    "a bad name": (lambda s, m, d: valid_archive(edited(m, spec={"name": "../x"}), d), "letters"),
    "a long name": (
        lambda s, m, d: valid_archive(edited(m, spec={"name": "a" * 10**4}), d),
        "letters",
    ),
    "too many CPUs": (lambda s, m, d: valid_archive(edited(m, spec={"vcpus": 10**9}), d), "255"),
    "too much memory": (
        lambda s, m, d: valid_archive(edited(m, spec={"memory_mib": 9000}), d),
        "8192",
    ),
    "a taken name": (
        lambda s, m, d: valid_archive(edited(m, spec={"name": "web1"}), d),
        "already exists",
    ),
    "an empty disk": (lambda s, m, d: valid_archive(m, b""), "0 bytes"),
    "a qcow2 declared raw": (
        lambda s, m, d: valid_archive(m, QCOW2_WITH_BACKING),
        "declared format is raw",
    ),
    "a disk with a backing file": (
        lambda s, m, d: valid_archive(m, QCOW2_WITH_BACKING, "disk.qcow2"),
        "backing",
    ),
    "a raw disk declared qcow2": (
        lambda s, m, d: valid_archive(m, d, "disk.qcow2"),
        "declared format is qcow2",
    ),
    "a disk of another kind": (lambda s, m, d: valid_archive(m, d, "disk.vmdk"), "is expected"),
}


@pytest.mark.parametrize("what", HOSTILE)
@pytest.mark.parametrize("size", [7, 1 << 20])
@pytest.mark.slow
async def test_hostile_archive_is_refused_and_leaves_nothing(
    node: InProcessNode, what: str, size: int
) -> None:
    await create_vm(node)
    members = files(await exported(node))
    manifest = edited(members["vm.json"], spec={"name": "web2", "hostname": "web2"})
    disk = members["disk.raw"].ljust(70_000, b"d")
    make, expected_text = HOSTILE[what]
    data = make(checksum_file(manifest, disk), manifest, disk)
    before = node.digest(), {path for path in (node.root / "images").rglob("*") if path.is_file()}
    error = await refusal(imported(node, data, size=size if len(data) < 300_000 else 1 << 16))
    assert error.code in {Code.INVALID_ARGUMENT, Code.ALREADY_EXISTS, Code.RESOURCE_EXHAUSTED}
    assert expected_text in str(error), str(error)
    assert len(error.message) < 600
    now = node.digest(), {path for path in (node.root / "images").rglob("*") if path.is_file()}
    assert now == before
    assert node.state.vm("web2") is None
    await imported(node, valid_archive(manifest, disk))
    await node.wait("web2", W.DEFINED)


async def test_truncated_archive_is_refused(node: InProcessNode) -> None:
    await create_vm(node)
    data = await exported(node)
    digest = node.digest()
    for at in (
        1,
        511,
        512,
        700,
        1024,
        1500,
        2048,
        len(data) - 1025,
        len(data) - 1024,
        len(data) - 1,
    ):
        error = await refusal(imported(node, data[:at], "web2"))
        assert error.code is Code.INVALID_ARGUMENT
        assert "is truncated" in error.message, (at, error.message)
    assert node.digest() == digest


async def test_flipped_header_bytes_are_detected_or_harmless(node: InProcessNode) -> None:
    await create_vm(node)
    data = bytearray(await exported(node))
    images_before = node.state.images  # only the disk of the intact archive may be added
    for at in range(0, 2600, 37):
        data[at] ^= 0x10
        try:
            await imported(node, bytes(data), f"v{at}")
        except BlixardError as error:
            assert error.code is Code.INVALID_ARGUMENT, str(error)
        data[at] ^= 0x10
    await imported(node, bytes(data), "good")
    sha256 = node.vm("good").image_sha256
    assert {vm.image_sha256 for vm in node.state.vms.values() if vm.name != "web1"} == {sha256}
    assert len(node.state.images) == len(images_before) + 1


async def test_impossibly_large_disk_is_refused_immediately(node: InProcessNode) -> None:
    await create_vm(node)
    members = files(await exported(node))
    manifest = edited(members["vm.json"], spec={"name": "web2"})
    info = tarfile.TarInfo("disk.raw")
    info.size = 1 << 60
    data = pack_tar(("SHA256SUMS", checksum_file(manifest, b"x")), ("vm.json", manifest))
    data = data[: -(-len(data.rstrip(b"\0")) // 512) * 512] + info.tobuf(tarfile.GNU_FORMAT)

    async def endless_body() -> AsyncIterator[bytes]:
        yield data
        while True:
            yield b"x" * 65536

    request = r.ImportVmRequest()
    error = await refusal(node.call(IMPORT, request, body=endless_body()))
    assert error.code in {Code.RESOURCE_EXHAUSTED, Code.INVALID_ARGUMENT}
    assert node.state.vm("web2") is None


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"name": "A"}, "name"),
        ({"name": "a" * 10_000}, "name"),
        ({"power": Power.PAUSED}, "power"),
        ({"vcpus": 10**6}, "vcpus"),
        ({"memory_mib": 1}, "memory_mib"),
        ({"hostname": "-"}, "hostname"),
    ],
)
async def test_invalid_request_names_its_field(
    node: InProcessNode, fields: dict[str, Any], field: str
) -> None:
    error = await refusal(imported(node, b"", **fields))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, field)


async def test_import_fails_if_its_name_is_taken_concurrently(node: InProcessNode) -> None:
    await create_vm(node)
    data = await exported(node)

    async def slowly() -> AsyncIterator[bytes]:
        yield data[:-1000]
        await node.apply("web2", image="tiny")
        yield data[-1000:]

    request = r.ImportVmRequest(name="web2")
    error = await refusal(node.call(IMPORT, request, body=slowly()))
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "spec.name")
    assert len(node.state.images) == 1
    assert len(await node.images.list()) == 1
