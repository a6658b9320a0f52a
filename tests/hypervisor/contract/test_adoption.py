"""What every backend tells and gives of foreign domains, and leaves alone."""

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


async def on(_done: int, _total: int) -> bool:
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


Stranger = Callable[..., str]


@pytest.fixture
async def stranger(host: Host) -> AsyncIterator[Stranger]:
    """Defines a domain that is not ours, with a raw disk; gives its name."""
    made: list[str] = []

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
        made.append(name)
        return name

    yield define
    for name in made:
        if virsh("domstate", name).strip() == "running":
            virsh("destroy", name)
        virsh("undefine", name)


async def found(host: Host, name: str) -> ForeignDomain:
    (one,) = [domain for domain in await host.backend.list_foreign() if domain.name == name]
    return one


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_a_foreign_domain_is_told_and_ours_is_not(host: Host, stranger: Stranger) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    name = stranger()
    told = await found(host, name)
    assert (told.vcpus, told.memory_mib, told.macs, told.problem) == (2, 48, (MAC,), "")
    assert Path(told.disk_path).name == f"{name}.img"
    names = [one.name for one in await host.backend.list_foreign()]
    assert domain.name not in names
    assert names == sorted(names)


async def test_its_disk_is_copied_and_stays_as_it_is(
    host: Host, stranger: Stranger, tmp_path: Path
) -> None:
    name = stranger()
    disk = host.root / f"{name}.img"
    before = disk.read_bytes(), disk.stat().st_mtime_ns, disk.stat().st_uid, disk.stat().st_mode
    copy = tmp_path / "copy"
    with copy.open("w+b") as file:
        format_ = await host.backend.export_foreign(name, file.fileno(), on)
    assert format_ is not None
    subprocess.run(
        ("qemu-img", "compare", "-f", "raw", "-F", format_.value, str(disk), str(copy)), check=True
    )
    now = disk.read_bytes(), disk.stat().st_mtime_ns, disk.stat().st_uid, disk.stat().st_mode
    assert now == before
    assert (await found(host, name)).problem == ""


async def test_what_is_not_there_or_ours_is_not_given(host: Host, tmp_path: Path) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        for name in ("bxtest-none", domain.name):
            error = await refusal(host.backend.export_foreign(name, file.fileno(), on))
            assert (error.code, error.field) == (Code.NOT_FOUND, "domain")
        assert os.fstat(file.fileno()).st_size == 0


async def test_a_stopped_copy_says_so(host: Host, stranger: Stranger, tmp_path: Path) -> None:
    if not isinstance(host, FakeHost):
        slow = tmp_path / "qemu-img"
        slow.write_text("#!/bin/sh\nexec sleep 600\n")
        slow.chmod(0o755)
    name = stranger()

    async def no(_done: int, _total: int) -> bool:
        return False

    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryFile(dir=tmp_path) as file:
        patch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(tmp_path / "qemu-img"))
        assert await host.backend.export_foreign(name, file.fileno(), no) is None


PROBLEMS: dict[str, tuple[Callable[[Path], dict[str, str]], str]] = {
    "no disk": (lambda root: {"disks": ""}, "it has 0 disks"),
    "two disks": (
        lambda root: {"disks": disk_xml(root / "a.img", "vda") + disk_xml(root / "b.img", "vdb")},
        "",
    ),
    "a disk that is no file": (
        lambda root: {
            "disks": "<disk type='block'><driver name='qemu' type='raw'/>"
            "<source dev='/dev/nbd9'/><target dev='vda'/></disk>"
        },
        "is not a file",
    ),
    "a file that is gone": (lambda root: {"disks": disk_xml(root / "gone.img")}, "does not exist"),
    "another format": (
        lambda root: {"disks": disk_xml(root / "a.img", format_="vmdk")},
        "format is vmdk",
    ),
    "raw said to be qcow2": (
        lambda root: {"disks": disk_xml(root / "a.img", format_="qcow2")},
        "not a Blixard disk|cannot be read",
    ),
    "a base of unknown format": (
        lambda root: {"disks": disk_xml(root / "probing.qcow2", format_="qcow2")},
        "does not specify the format",
    ),
    "a base that is gone": (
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
    "a chain": (lambda root: {"disks": disk_xml(root / "top.qcow2", format_="qcow2")}, ""),
}


def disk_xml(path: Path, target: str = "vda", format_: str = "raw") -> str:
    return (
        f"<disk type='file' device='disk'><driver name='qemu' type='{format_}'/>"
        f"<source file='{path}'/><target dev='{target}' bus='virtio'/></disk>"
    )


def qemu_img(*arguments: str) -> None:
    subprocess.run(("qemu-img", *arguments), check=True, capture_output=True)


def overlay(root: Path, name: str, base: str, *stated: str) -> None:
    qemu_img("create", "-u", "-f", "qcow2", "-b", base, *stated, str(root / name), "1M")


def without_format(root: Path) -> None:
    """A qcow2 file with a base whose format it does not state, as older tools left them."""
    path = root / "probing.qcow2"
    data = bytearray(path.read_bytes())
    at = data.index((0xE2792ACA).to_bytes(4, "big"))
    data[at : at + 4] = (0x12345678).to_bytes(4, "big")  # an extension that nobody knows
    path.write_bytes(data)


@pytest.mark.libvirt
@pytest.mark.parametrize("what", PROBLEMS)
@pytest.mark.parametrize("host", ["libvirt"], indirect=True)
async def test_why_one_cannot_be_adopted(
    host: Host, stranger: Stranger, tmp_path: Path, what: str
) -> None:
    make, says = PROBLEMS[what]
    (host.root / "a.img").write_bytes(bytes(1 << 20))
    (host.root / "b.img").write_bytes(bytes(1 << 20))
    overlay(host.root, "probing.qcow2", "a.img", "-F", "raw")
    without_format(host.root)
    overlay(host.root, "orphan.qcow2", "none.img", "-F", "raw")
    overlay(host.root, "middle.qcow2", str(host.root / "a.img"), "-F", "raw")
    overlay(host.root, "top.qcow2", "middle.qcow2", "-F", "qcow2")
    name = stranger(**make(host.root))
    told = await found(host, name)
    if not says:
        assert told.problem == ""
        return
    assert any(word in told.problem for word in says.split("|")), told.problem
    with tempfile.TemporaryFile(dir=tmp_path) as file:
        error = await refusal(host.backend.export_foreign(name, file.fileno(), on))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "domain")
    assert told.problem in error.message


@pytest.mark.libvirt
@pytest.mark.parametrize("host", ["libvirt"], indirect=True)
async def test_one_that_is_on_or_of_another_node_cannot(host: Host, stranger: Stranger) -> None:
    name = stranger()
    virsh("start", name)
    assert (await found(host, name)).problem == "it is running: shut it down first"
    virsh("destroy", name)
    mark = "<domain revision='1' directory='/x/y/z' owner='somebody.else'/>"
    uri = "https://blixard.dev/xmlns/domain/1"
    virsh("metadata", name, uri, "--key", "blixard", "--set", mark, "--config")
    assert (await found(host, name)).problem == "it belongs to another Blixard node"


@pytest.mark.libvirt
@pytest.mark.parametrize("host", ["libvirt"], indirect=True)
async def test_a_disk_that_is_written_meanwhile_is_noticed(
    host: Host, stranger: Stranger, tmp_path: Path
) -> None:
    name = stranger()
    slow = tmp_path / "qemu-img"
    slow.write_text(f"#!/bin/sh\necho more >> {host.root}/{name}.img\n")
    slow.chmod(0o755)
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryFile(dir=tmp_path) as file:
        patch.setattr("blixard.hypervisor.disks.flatten.QEMU_IMG", str(slow))
        error = await refusal(host.backend.export_foreign(name, file.fileno(), on))
    assert error.code is Code.CONFLICT


async def test_one_of_ours_whose_vm_is_gone_is_given_and_removed(
    host: Host, tmp_path: Path
) -> None:
    domain = host.domain()
    await host.backend.define(domain)

    def left(uuid: str, directory: str) -> bool:
        return (uuid, directory) == (domain.uuid, domain.directory)

    (told,) = [one for one in await host.backend.list_foreign(left) if one.name == domain.name]
    assert (told.left_over, told.problem, told.disk_path) == (True, "", domain.overlay.path)
    with (tmp_path / "copy").open("w+b") as file:
        assert await host.backend.export_foreign(domain.name, file.fileno(), on, left) is not None

    await host.backend.start(domain.uuid)
    error = await refusal(host.backend.discard_foreign(domain.name, left))
    assert error.code is Code.FAILED_PRECONDITION and "is running" in error.message
    await host.backend.destroy(domain.uuid)
    await host.backend.discard_foreign(domain.name, left)
    assert await host.backend.observe(domain.uuid) is None
    assert not Path(domain.directory).exists()


async def test_somebody_elses_is_not_removed(host: Host, stranger: Stranger) -> None:
    name = stranger()
    error = await refusal(host.backend.discard_foreign(name, lambda uuid, directory: False))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "domain")
    assert (await found(host, name)).name == name
