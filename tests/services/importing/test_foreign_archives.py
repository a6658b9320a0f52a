"""Archive formats of foreign VMs, imported through the client and as a plain request body."""

from __future__ import annotations

import bz2
import gzip
import hashlib
import io
import lzma
import os
import struct
import subprocess
import tarfile
import zipfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from blixard.client.machine_body import body_of
from blixard.foreign_vms.tar_headers import MEMBERS_MAX
from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.formats.vm_archive import BLOCK_BYTES
from tests.services.importing.test_archive import imported, special
from tests.services.importing.test_foreign import import_path, refusal, stored_files, volume
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import foreign_vms
from tests.support.vm.archives import MANIFEST, pack_tar, valid_archive
from tests.support.vm.ovf import disk_item, ovf_text

DISK = b"system".ljust(1 << 20, b"\0")
OVF = ovf_text().encode()
FILES = (("a.ovf", OVF), ("d1.img", DISK))
OVA = pack_tar(*FILES)

Import = Callable[..., Awaitable[r.VmReply]]


@pytest.fixture(params=["client", "body"])
def import_archive(
    request: pytest.FixtureRequest, empty: InProcessNode, tmp_path_factory: pytest.TempPathFactory
) -> Import:
    """Import an archive, either as a file through the client or as the request body."""

    async def run(data: bytes, **fields: Any) -> r.VmReply:
        if request.param == "body":
            return await imported(empty, data, size=1 << 16, **fields)
        path = tmp_path_factory.mktemp("source") / "machine.ova"
        path.write_bytes(data)
        return await import_path(empty, path, **fields)

    return run


@pytest.fixture
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("source")


def zipped(*files: tuple[str, bytes]) -> bytes:
    target = io.BytesIO()
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files:
            archive.writestr(name, data)
    return target.getvalue()


def checksum_line(name: str, data: bytes, tag: str = "SHA256", algorithm: str = "sha256") -> bytes:
    return f"{tag}({name})= {hashlib.new(algorithm, data).hexdigest()}\n".encode()


def raw_content(image: Path, format_: str, scratch: Path) -> bytes:
    command = ("qemu-img", "convert", "-U", "-f", format_, "-O", "raw", image, scratch / "read")
    subprocess.run(command, check=True)
    return (scratch / "read").read_bytes()


def in_directory(directory: str, format_: int) -> bytes:
    files = ((f"{directory}/{name}", data) for name, data in (("._a.ovf", b"\0\5"), *FILES))
    return pack_tar(special(directory, tarfile.DIRTYPE), *files, format_=format_)


FORMS: dict[str, Callable[[], bytes]] = {
    "gzip": lambda: gzip.compress(OVA),
    "xz": lambda: lzma.compress(pack_tar(*reversed(FILES)), preset=0),
    "bzip2": lambda: bz2.compress(OVA),
    "zip": lambda: zipped(("vm/d1.img", DISK), ("vm/a.ovf", OVF)),
    "an OVA in a zip": lambda: zipped(("README", b"hello"), ("a.ova", OVA)),
    "PAX headers": lambda: in_directory("é" * 120, tarfile.PAX_FORMAT),
    "GNU long names": lambda: in_directory("d" * 120, tarfile.GNU_FORMAT),
    "the OVF last": lambda: pack_tar(("notes.xml", b"<notes/>"), *reversed(FILES)),
    "no end blocks": lambda: OVA[: OVA.index(DISK) + len(DISK)],
    "300 members": lambda: pack_tar(FILES[0], *((f"{n}.txt", b"") for n in range(300)), FILES[1]),
    "a literal %20": lambda: pack_tar(
        ("a.ovf", OVF.replace(b"d1.img", b"d%201.img")), ("d%201.img", DISK)
    ),
}


@pytest.mark.parametrize("form", FORMS)
async def test_ordinary_archives_are_imported(
    empty: InProcessNode, import_archive: Import, form: str
) -> None:
    assert (await import_archive(FORMS[form]())).warnings == ()
    assert empty.images.path(empty.vm("sample").image_sha256).read_bytes() == DISK


async def test_compressed_export_is_imported(empty: InProcessNode) -> None:
    await imported(empty, gzip.compress(valid_archive(MANIFEST, DISK)))
    assert empty.images.path(empty.vm("archived").image_sha256).read_bytes() == DISK


def with_manifest(manifest: bytes) -> bytes:
    return pack_tar(FILES[0], ("a.mf", manifest), FILES[1], ("a.nvram", b"variables"))


def with_disk(data: bytes) -> bytes:
    return pack_tar(FILES[0], ("d1.img", data))


# The header of a VMDK whose tables are at its end, its descriptor, and then only data.
TRUNCATED_STREAM = (
    struct.pack("<4s8xQ8xQQ12xq", b"KDMV", 2048, 1, 1, -1).ljust(512, b"\0")
    + b'createType="streamOptimized"'.ljust(512, b"\0")
    + b"data" * 50_000
)
REFUSED: dict[str, tuple[Callable[[], bytes], str]] = {
    "a wrong sum with a directory": (
        lambda: with_manifest(checksum_line("./d1.img", b"")),
        "is damaged",
    ),
    "a wrong sum of the OVF": (lambda: with_manifest(checksum_line("old.ovf", b"")), "is damaged"),
    "a wrong sum of another file": (
        lambda: with_manifest(checksum_line("a.nvram", b"")),
        "is damaged",
    ),
    "one wrong sum of two": (
        lambda: with_manifest(
            checksum_line("d1.img", b"", "SHA1", "sha1") + checksum_line("d1.img", DISK)
        ),
        "its SHA1 does not match",
    ),
    "a wrong sum after the disk": (
        lambda: pack_tar(*FILES, ("a.mf", checksum_line("d1.img", b"", "SHA512", "sha512"))),
        "its SHA512 does not match",
    ),
    "a malformed manifest": (lambda: with_manifest(b"ab12  d1.img"), "line 1 of its .mf"),
    "a truncated disk": (lambda: OVA[: len(OVA) // 2], "is truncated"),
    "a truncated gzip stream": (lambda: gzip.compress(OVA)[:-20], "truncated"),
    "a missing disk": (
        lambda: pack_tar(("a.ovf", ovf_text(disk_item("d2", 1), disks=("d2",)).encode()), FILES[1]),
        "d2.img, the file of disk d2",
    ),
    "a disk twice": (lambda: pack_tar(*FILES, ("old/d1.img", b"x")), "several files named d1.img"),
    "a web page as disk": (lambda: with_disk(b"<html>Log in</html>"), "HTML page"),
    "a truncated VMDK": (lambda: with_disk(b"KDMV\1"), "truncated"),
    "a VMDK stream without its end": (lambda: with_disk(TRUNCATED_STREAM), "truncated"),
    "a bare disk": (
        lambda: b"KDMV".ljust(4096, b"\0"),
        "a vmdk disk, not a tar archive: import the .ovf",
    ),
    "a compressed bare disk": (lambda: gzip.compress(b"KDMV" + DISK), "a vmdk disk"),
    "no description": (lambda: pack_tar(FILES[1]), "contains d1.img: it has no VM description"),
}


@pytest.mark.parametrize("case", REFUSED)
async def test_dry_run_refuses_what_the_real_run_refuses(
    empty: InProcessNode, import_archive: Import, case: str
) -> None:
    make, expected_text = REFUSED[case]
    for dry_run in (True, False):
        error = await refusal(import_archive(make(), dry_run=dry_run))
        assert error.code is Code.INVALID_ARGUMENT and expected_text in error.message, error.message
    assert not empty.state.vms and not await stored_files(empty)


async def test_error_for_too_many_members_names_the_limit(import_archive: Import) -> None:
    archive = pack_tar(*FILES, *(special(f"d{n}", tarfile.DIRTYPE) for n in range(MEMBERS_MAX)))
    assert f"more than {MEMBERS_MAX} members" in (await refusal(import_archive(archive))).message


async def test_manifests_of_openssl_3_and_sha256sum_are_understood(import_archive: Import) -> None:
    by_sha256sum = f"{hashlib.sha256(OVF).hexdigest()}  a.ovf\r\n".encode()
    archive = with_manifest(checksum_line("d1.img", DISK, "SHA2-256") + by_sha256sum)
    assert (await import_archive(archive)).warnings == ()
    for dry_run in (True, False):
        reply = await import_archive(with_manifest(by_sha256sum), name="two", dry_run=dry_run)
        assert reply.warnings == (
            "d1.img (d1) was not verified: the .mf file has no checksum for it",
        )


async def test_dry_run_needs_no_disks_in_the_body(empty: InProcessNode) -> None:
    start = OVA.index(DISK)
    for body in (OVA[:start], OVA[: start - BLOCK_BYTES], pack_tar(FILES[0])):
        assert (await imported(empty, body, dry_run=True)).vm is not None


async def test_root_disk_is_at_the_first_address_or_the_named_one(
    empty: InProcessNode, import_archive: Import, source: Path
) -> None:
    description = ovf_text(disk_item("d2", 0), disks=("d2",), root_address=1).encode()
    archive = pack_tar(("a.ovf", description), ("d1.img", foreign_vms.DATA), ("d2.img", DISK))
    dry, created = await import_archive(archive, dry_run=True), await import_archive(archive)
    assert dry.vm is not None and created.vm is not None
    assert dry.vm.spec.disks == created.vm.spec.disks, "with the real size, not the described one"
    assert empty.images.path(created.vm.image_sha256).read_bytes() == DISK
    assert foreign_vms.has_sample_data(volume(empty, "disk2-sample"), source)
    await import_archive(archive, name="other", root_disk="d1")
    assert empty.images.path(empty.vm("other").image_sha256).read_bytes() == foreign_vms.DATA


async def test_sizes_labels_and_autostart_reach_the_vm(empty: InProcessNode, source: Path) -> None:
    (source / "root").write_bytes(DISK)
    conf = source / "7.conf"
    conf.write_text(
        "name: a\ncores: 4\nvcpus: 2\nonboot: 1\ntags: eu\nsata0: x:root,size=2M\n"
        "net0: virtio,link_down=1\n"
    )
    reply = await import_path(empty, conf, networks=("nat",))
    spec = empty.vm("a").spec
    assert (spec.vcpus, spec.max_vcpus, spec.autostart, spec.nics) == (2, 4, "always", ())
    assert spec.labels == {"eu": "true"}
    assert "1.0 MiB, instead of 2.0 MiB from the description" in reply.warnings[0]


@pytest.mark.parametrize("start", [gzip.compress(DISK), b"QFI\xfb\0\0\0\3"], ids=["gzip", "qcow2"])
async def test_raw_disks_are_copied_byte_for_byte(
    empty: InProcessNode, source: Path, start: bytes
) -> None:
    content = start.ljust(2 << 20, b"\0")
    for name in ("root", "data"):
        (source / name).write_bytes(content)
    conf = source / "7.conf"
    conf.write_text("name: a\nsata0: lvm:root\nsata1: lvm:data\n")
    dry, created = await import_path(empty, conf, dry_run=True), await import_path(empty, conf)
    assert dry.warnings == created.warnings and "byte for byte" in created.warnings[0]
    vm = empty.vm("a")
    assert raw_content(empty.images.path(vm.image_sha256), vm.image_format, source) == content
    assert raw_content(volume(empty, "disk2-a"), "qcow2", source) == content


def domain_with_disk(directory: Path, inner: str = "") -> Path:
    disk = f"<driver type='qcow2'/><source file='top.qcow2'/><target dev='vda'/>{inner}"
    xml = directory / "a.xml"
    xml.write_text(
        "<domain type='kvm'><name>a</name><memory>65536</memory><os><type/></os>"
        f"<devices><disk>{disk}</disk></devices></domain>"
    )
    (directory / "base").write_bytes(DISK)
    return xml


async def test_dry_run_finds_a_backing_file(empty: InProcessNode, source: Path) -> None:
    top = source / "top.qcow2"
    xml = domain_with_disk(source)
    create = ("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", source / "base", top)
    subprocess.run(create, check=True)
    assert "backing" in (await refusal(import_path(empty, xml, dry_run=True))).message
    top.write_bytes(b"")
    assert "is an empty file" in (await import_path(empty, xml, dry_run=True)).warnings[0]
    xml = domain_with_disk(source, "<backingStore><source file='base'/></backingStore>")
    assert "backing file base" in (await refusal(import_path(empty, xml, dry_run=True))).message
    flat = foreign_vms.convert(source / "base", source / "flat", "qcow2")
    assert (await import_path(empty, xml, dry_run=True, files={"vda": flat})).vm is not None


async def test_disk_that_qemu_has_open_is_refused(empty: InProcessNode, source: Path) -> None:
    xml = domain_with_disk(source)
    top = foreign_vms.convert(source / "base", source / "top.qcow2", "qcow2")
    command = ("qemu-io", "-f", "qcow2", top)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as qemu:
        assert qemu.stdout is not None and qemu.stdout.read(8) == b"qemu-io>"
        for dry_run in (True, False):
            error = await refusal(import_path(empty, xml, dry_run=dry_run))
            assert error.code is Code.FAILED_PRECONDITION and "is in use" in error.message
    assert (await import_path(empty, xml)).vm is not None


async def test_disk_that_is_written_during_the_import_is_refused(
    empty: InProcessNode, source: Path
) -> None:
    xml = domain_with_disk(source)
    top = foreign_vms.convert(source / "base", source / "top.qcow2", "qcow2")
    os.utime(top, (0, 0))
    body = await body_of(xml, directories=(), files={}, dry_run=False, progress=None)
    top.write_bytes(top.read_bytes())
    error = await refusal(empty.call("VmService/ImportVm", r.ImportVmRequest(), body=body()))
    assert "was modified while it was read" in error.message and not empty.state.vms


async def test_files_next_to_a_description_are_verified_and_imported(
    empty: InProcessNode, source: Path
) -> None:
    (source / "a.ovf").write_bytes(OVF.replace(b"d1.img", b"d%201.vmdk"))
    (source / "d%201.vmdk").write_bytes(DISK)
    (source / "tools.iso").write_bytes(b"changed")
    (source / "a.mf").write_bytes(
        checksum_line("d%201.vmdk", DISK) + checksum_line("tools.iso", b"tools")
    )
    assert "tools.iso is damaged" in (await refusal(import_path(empty, source / "a.ovf"))).message
    (source / "tools.iso").write_bytes(b"tools")
    assert (await import_path(empty, source / "a.ovf")).warnings == ()
    assert (
        "is a disk, not a VM" in (await refusal(import_path(empty, source / "d%201.vmdk"))).message
    )
