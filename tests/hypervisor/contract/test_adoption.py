"""Backend contract: listing and exporting foreign domains without modifying them."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from uuid import uuid4

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from tests.hypervisor.hosts import FakeHost, Host, virsh

MAC = "52:54:00:ad:00:01"
CONTENT = b"somebody's data" * 1000
SIZE = 32768


async def keep_going(_done: int, _total: int) -> bool:
    return True


def foreign_xml(name: str, disk: Path, **parts: str) -> str:
    values = {
        "type": "qemu",
        "system": "<type arch='x86_64' machine='q35'>hvm</type>",
        "disks": f"<disk type='file' device='disk'><driver name='qemu' type='raw'/>"
        f"<source file='{disk}'/><target dev='vda' bus='virtio'/></disk>",
        "more": "",
    } | parts
    return f"""
<domain type='{values["type"]}'>
  <name>{name}</name><memory unit='MiB'>48</memory><vcpu>2</vcpu><os>{values["system"]}</os>
  <devices>{values["disks"]}<interface type='user'><mac address='{MAC}'/></interface>
  {values["more"]}</devices>
</domain>"""


DefineForeign = Callable[..., str]


@pytest.fixture
async def define_foreign(host: Host) -> AsyncIterator[DefineForeign]:
    """Return a function that defines a foreign domain with a raw disk and returns its name."""
    defined_names: list[str] = []

    def define(**parts: str) -> str:
        name = f"bxtest-clones-{uuid4().hex[:8]}"
        disk = host.root / f"{name}.img"
        disk.write_bytes(CONTENT.ljust(SIZE, b"\0"))
        if isinstance(host, FakeHost):
            host.backend.foreign_domains.append(
                ForeignDomain(
                    name=name,
                    uuid=str(uuid4()),
                    vcpus=2,
                    memory_mib=48,
                    macs=(MAC,),
                    disk_path=str(disk),
                )
            )
            return name
        xml = host.root / f"{name}.xml"
        xml.write_text(foreign_xml(name, disk, **parts))
        virsh("define", str(xml))
        defined_names.append(name)
        return name

    yield define
    for name in defined_names:
        if virsh("domstate", name).strip() == "running":
            virsh("destroy", name)
        virsh("undefine", name)


async def find_foreign(host: Host, name: str) -> ForeignDomain:
    (foreign,) = [domain for domain in await host.backend.list_foreign() if domain.name == name]
    return foreign


async def expect_error(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_foreign_domains_are_listed_and_managed_domains_are_not(
    host: Host, define_foreign: DefineForeign
) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    name = define_foreign()
    listed = await find_foreign(host, name)
    assert (listed.vcpus, listed.memory_mib, listed.macs, listed.problem) == (2, 48, (MAC,), "")
    assert Path(listed.disk_path).name == f"{name}.img"
    names = [foreign.name for foreign in await host.backend.list_foreign()]
    assert domain.name not in names
    assert names == sorted(names)


async def test_export_copies_the_disk_and_leaves_it_unchanged(
    host: Host, define_foreign: DefineForeign, tmp_path: Path
) -> None:
    name = define_foreign()
    disk = host.root / f"{name}.img"
    before = disk.read_bytes(), disk.stat().st_mtime_ns, disk.stat().st_uid, disk.stat().st_mode
    copy = tmp_path / "copy"
    with copy.open("w+b") as file:
        format_ = await host.backend.export_foreign(name, file.fileno(), keep_going)
    assert format_ is not None
    subprocess.run(
        ("qemu-img", "compare", "-f", "raw", "-F", format_.value, str(disk), str(copy)), check=True
    )
    now = disk.read_bytes(), disk.stat().st_mtime_ns, disk.stat().st_uid, disk.stat().st_mode
    assert now == before
    assert (await find_foreign(host, name)).problem == ""


async def test_export_refuses_missing_and_managed_domains(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        for name in ("bxtest-none", domain.name):
            error = await expect_error(host.backend.export_foreign(name, file.fileno(), keep_going))
            assert (error.code, error.field) == (Code.NOT_FOUND, "domain")
        assert os.fstat(file.fileno()).st_size == 0


async def test_cancelled_export_returns_none(
    host: Host, define_foreign: DefineForeign, tmp_path: Path
) -> None:
    if not isinstance(host, FakeHost):
        slow = tmp_path / "qemu-img"
        slow.write_text("#!/bin/sh\nexec sleep 600\n")
        slow.chmod(0o755)
    name = define_foreign()

    async def cancel(_done: int, _total: int) -> bool:
        return False

    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryFile(dir=tmp_path) as file:
        patch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(tmp_path / "qemu-img"))
        assert await host.backend.export_foreign(name, file.fileno(), cancel) is None


PROBLEMS: dict[str, tuple[Callable[[Path], dict[str, str]], str]] = {
    "no disk": (lambda root: {"disks": ""}, "it has 0 disks"),
    "two disks": (
        lambda root: {"disks": disk_xml(root / "a.img", "vda") + disk_xml(root / "b.img", "vdb")},
        "",
    ),
    "a disk that is not a file": (
        lambda root: {
            "disks": "<disk type='block'><driver name='qemu' type='raw'/>"
            "<source dev='/dev/nbd9'/><target dev='vda'/></disk>"
        },
        "is not a file",
    ),
    "a file that is missing": (
        lambda root: {"disks": disk_xml(root / "gone.img")},
        "does not exist",
    ),
    "another format": (
        lambda root: {"disks": disk_xml(root / "a.img", format_="vmdk")},
        "format is vmdk",
    ),
    "raw declared as qcow2": (
        lambda root: {"disks": disk_xml(root / "a.img", format_="qcow2")},
        "not a Blixard disk|cannot be read",
    ),
    "a base of unknown format": (
        lambda root: {"disks": disk_xml(root / "probing.qcow2", format_="qcow2")},
        "does not specify the format",
    ),
    "a base that is missing": (
        lambda root: {"disks": disk_xml(root / "orphan.qcow2", format_="qcow2")},
        "does not exist",
    ),
    "a CD-ROM beside its disk": (
        lambda root: {
            "disks": disk_xml(root / "a.img")
            + "<disk type='file' device='cdrom'><target dev='sda' bus='sata'/></disk>"
        },
        "",
    ),
    "an external data file": (
        lambda root: {"disks": disk_xml(with_external_data(root), format_="qcow2")},
        "external data file",
    ),
    "a chain": (lambda root: {"disks": disk_xml(root / "top.qcow2", format_="qcow2")}, ""),
}


def disk_xml(path: Path, target: str = "vda", format_: str = "raw") -> str:
    return (
        f"<disk type='file' device='disk'><driver name='qemu' type='{format_}'/>"
        f"<source file='{path}'/><target dev='{target}' bus='virtio'/></disk>"
    )


def qemu_img(*arguments: str) -> None:
    subprocess.run(("qemu-img", *arguments), check=True, capture_output=True)


def overlay(root: Path, name: str, base: str, *options: str) -> None:
    qemu_img("create", "-u", "-f", "qcow2", "-b", base, *options, str(root / name), "1M")


def with_external_data(root: Path) -> Path:
    """Return a disk whose backing file keeps its data in a third file."""
    options = f"data_file={root}/data.img"
    qemu_img("create", "-f", "qcow2", "-o", options, str(root / "split.qcow2"), "1M")
    overlay(root, "on-split.qcow2", "split.qcow2", "-F", "qcow2")
    return root / "on-split.qcow2"


def remove_backing_format(root: Path) -> None:
    """Remove the backing format from a qcow2 header. Older tools did not record the format."""
    path = root / "probing.qcow2"
    data = bytearray(path.read_bytes())
    at = data.index((0xE2792ACA).to_bytes(4, "big"))
    data[at : at + 4] = (0x12345678).to_bytes(4, "big")  # an unknown header extension
    path.write_bytes(data)


@pytest.mark.libvirt
@pytest.mark.parametrize("case", PROBLEMS)
@pytest.mark.parametrize("host", ["libvirt"], indirect=True)
async def test_listing_explains_why_a_domain_cannot_be_adopted(
    host: Host, define_foreign: DefineForeign, tmp_path: Path, case: str
) -> None:
    make, expected = PROBLEMS[case]
    (host.root / "a.img").write_bytes(bytes(1 << 20))
    (host.root / "b.img").write_bytes(bytes(1 << 20))
    overlay(host.root, "probing.qcow2", "a.img", "-F", "raw")
    remove_backing_format(host.root)
    overlay(host.root, "orphan.qcow2", "none.img", "-F", "raw")
    overlay(host.root, "middle.qcow2", str(host.root / "a.img"), "-F", "raw")
    overlay(host.root, "top.qcow2", "middle.qcow2", "-F", "qcow2")
    name = define_foreign(**make(host.root))
    listed = await find_foreign(host, name)
    if not expected:
        assert listed.problem == ""
        return
    assert any(fragment in listed.problem for fragment in expected.split("|")), listed.problem
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        error = await expect_error(host.backend.export_foreign(name, file.fileno(), keep_going))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "domain")
    assert listed.problem in error.message


@pytest.mark.libvirt
@pytest.mark.parametrize("host", ["libvirt"], indirect=True)
async def test_running_domain_or_domain_of_another_node_cannot_be_adopted(
    host: Host, define_foreign: DefineForeign
) -> None:
    name = define_foreign()
    virsh("start", name)
    assert (await find_foreign(host, name)).problem == "it is running: shut it down first"
    virsh("destroy", name)
    metadata = "<domain revision='1' directory='/x/y/z' owner='somebody.else'/>"
    uri = "https://blixard.dev/xmlns/domain/1"
    virsh("metadata", name, uri, "--key", "blixard", "--set", metadata, "--config")
    assert (await find_foreign(host, name)).problem == "it belongs to another Blixard node"


@pytest.mark.libvirt
@pytest.mark.parametrize("host", ["libvirt"], indirect=True)
async def test_export_fails_if_the_disk_is_modified_meanwhile(
    host: Host, define_foreign: DefineForeign, tmp_path: Path
) -> None:
    name = define_foreign()
    slow = tmp_path / "qemu-img"
    slow.write_text(f"#!/bin/sh\necho more >> {host.root}/{name}.img\n")
    slow.chmod(0o755)
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryFile(dir=tmp_path) as file:
        patch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(slow))
        error = await expect_error(host.backend.export_foreign(name, file.fileno(), keep_going))
    assert error.code is Code.CONFLICT


async def test_orphaned_domain_can_be_exported(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    await host.backend.define(domain)

    def is_orphan(uuid: str, directory: str) -> bool:
        return (uuid, directory) == (domain.uuid, domain.directory)

    (listed,) = [
        foreign
        for foreign in await host.backend.list_foreign(is_orphan)
        if foreign.name == domain.name
    ]
    assert (listed.left_over, listed.problem, listed.disk_path) == (True, "", domain.overlay.path)
    with (tmp_path / "copy").open("w+b") as file:
        assert (
            await host.backend.export_foreign(domain.name, file.fileno(), keep_going, is_orphan)
            is not None
        )
