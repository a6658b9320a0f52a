"""Backend behaviour that only a real libvirt can show."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Accelerator, Domain, DomainState, Observation
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import BASE_BYTES, LibvirtHost, Watcher, virsh, writing_boot_sector
from tests.hypervisor.libvirt.proxy import Proxy

pytestmark = pytest.mark.libvirt

FOREIGN_UUID = "f0e1d2c3-0000-4000-8000-00000000b1c5"
FOREIGN_NAME = "bxtest-foreign"
FOREIGN = f"""
<domain type='qemu'>
  <name>{FOREIGN_NAME}</name><uuid>{FOREIGN_UUID}</uuid>
  <memory unit='MiB'>32</memory><os><type arch='x86_64' machine='q35'>hvm</type></os>
</domain>
"""


@pytest.fixture
def host(libvirt_host: LibvirtHost) -> LibvirtHost:
    return libvirt_host


@pytest.fixture
def foreign(host: LibvirtHost) -> Iterator[str]:
    path = host.root / "foreign.xml"
    path.write_text(FOREIGN)
    virsh("define", str(path))
    virsh("start", FOREIGN_UUID)
    yield FOREIGN_UUID
    virsh("destroy", FOREIGN_UUID)
    virsh("undefine", FOREIGN_UUID)


async def running(host: LibvirtHost, **changes: object) -> Domain:
    domain = host.domain(**changes)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    return domain


async def test_foreign_domains_are_invisible(host: LibvirtHost, foreign: str):
    assert await host.backend.observe(foreign) is None
    assert await host.backend.observe_all() == ()


@pytest.mark.long
@pytest.mark.parametrize("method", ["start", "shutdown", "destroy", "pause", "resume", "reset"])
async def test_foreign_domains_are_never_started_or_stopped(
    host: LibvirtHost, foreign: str, method: str
):
    with pytest.raises(BlixardError) as caught:
        await getattr(host.backend, method)(foreign)
    assert caught.value.code is Code.NOT_FOUND
    assert virsh("domstate", foreign).strip() == "running"


async def test_foreign_domains_are_never_undefined(host: LibvirtHost, foreign: str):
    directory = host.root / "foreign"
    directory.mkdir()
    with pytest.raises(BlixardError) as caught:
        await host.backend.undefine(foreign, str(directory))
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert directory.exists()
    assert virsh("domstate", foreign).strip() == "running"


async def test_foreign_disks_are_never_grown(host: LibvirtHost, foreign: str):
    with pytest.raises(BlixardError) as caught:
        await host.backend.grow_disk(foreign, 4 * BASE_BYTES)
    assert caught.value.code is Code.NOT_FOUND


async def test_a_running_guest_sees_its_disk_grow_at_once(host: LibvirtHost):
    domain = await running(host)
    await host.backend.grow_disk(domain.uuid, 4 * BASE_BYTES)
    output = virsh("qemu-monitor-command", domain.uuid, '{"execute": "query-block"}')
    sizes = {
        entry["inserted"]["image"]["virtual-size"]
        for entry in json.loads(output)["return"]
        if entry.get("inserted", {}).get("file") == domain.overlay.path
    }
    assert sizes == {4 * BASE_BYTES}


@pytest.mark.parametrize("conflict", [{"uuid": FOREIGN_UUID}, {"name": FOREIGN_NAME}])
async def test_foreign_domains_are_never_replaced(host: LibvirtHost, foreign: str, conflict):
    domain = msgspec.structs.replace(host.domain(), **conflict)
    before = virsh("dumpxml", "--inactive", foreign)
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(domain)
    assert caught.value.code is Code.ALREADY_EXISTS
    assert not Path(domain.directory).exists()
    assert virsh("dumpxml", "--inactive", foreign) == before


async def test_foreign_domains_raise_no_events(host: LibvirtHost, foreign: str, watcher: Watcher):
    await asyncio.to_thread(virsh, "reset", foreign)
    await asyncio.to_thread(virsh, "suspend", foreign)
    await asyncio.to_thread(virsh, "resume", foreign)
    domain = host.domain()
    await host.backend.define(domain)  # this event follows the foreign domain's events
    await watcher.until(domain.uuid, lambda found: any(e.uuid == domain.uuid for e in watcher.seen))
    assert {event.uuid for event in watcher.seen} == {domain.uuid}


async def test_a_domain_of_another_owner_is_foreign(host: LibvirtHost):
    from blixard.hypervisor.libvirt.backend import LibvirtBackend

    domain = await running(host)
    other = LibvirtBackend(Accelerator.TCG, owner=f"{host.owner}-other")
    await other.open()
    assert await other.observe(domain.uuid) is None
    assert domain.uuid not in {found.uuid for found in await other.observe_all()}
    for attempt in (other.destroy(domain.uuid), other.undefine(domain.uuid, domain.directory)):
        with pytest.raises(BlixardError) as caught:
            await attempt
        assert caught.value.code in (Code.NOT_FOUND, Code.FAILED_PRECONDITION)
    with pytest.raises(BlixardError) as caught:
        await other.define(domain)
    assert caught.value.code is Code.ALREADY_EXISTS
    await other.close()
    assert (await host.backend.observe(domain.uuid)).state is DomainState.RUNNING


async def test_the_disk_is_an_overlay_with_a_stated_backing_format(host: LibvirtHost):
    domain = await running(host)
    info = json.loads(
        subprocess.run(
            ("qemu-img", "info", "-U", "--output=json", domain.overlay.path),
            check=True,
            capture_output=True,
        ).stdout
    )
    assert info["format"] == "qcow2"
    assert info["virtual-size"] == domain.overlay.size_bytes
    assert info["backing-filename"] == domain.overlay.base_path
    assert info["backing-filename-format"] == "raw"


async def test_the_base_image_is_neither_written_nor_relabelled(host: LibvirtHost):
    def state() -> tuple[int, int, int, int, bytes]:
        found = host.bases[True].stat()
        content = host.bases[True].read_bytes()
        return found.st_uid, found.st_gid, found.st_mode, found.st_mtime_ns, content

    before = state()
    domain = await running(host)
    await host.wait_booted(domain)
    assert state() == before
    assert os.getxattr(domain.overlay.path, "trusted.libvirt.security.dac")
    assert not [name for name in os.listxattr(host.bases[True]) if "libvirt" in name]
    await host.backend.destroy(domain.uuid)
    assert state() == before


@pytest.mark.long
async def test_two_guests_share_a_base(host: LibvirtHost):
    first, second = await running(host), await running(host)
    await host.wait_booted(first)
    await host.wait_booted(second)
    await host.backend.undefine(first.uuid, first.directory)
    found = await host.backend.observe(second.uuid)
    assert found is not None
    assert found.state is DomainState.RUNNING


async def test_running_guests_disks_are_private(host: LibvirtHost):
    domain = await running(host)
    assert domain.seed is not None
    for path in (domain.overlay.path, domain.seed.path):
        assert Path(path).stat().st_mode & 0o077 == 0


async def test_definition_has_no_graphics_and_no_autostart(host: LibvirtHost):
    domain = await running(host)
    live = ElementTree.fromstring(virsh("dumpxml", domain.uuid))
    assert live.find("devices/graphics") is None
    disk = live.find("devices/disk/driver")
    assert disk is not None
    assert disk.attrib.items() >= {
        ("cache", "none"),
        ("discard", "unmap"),
        ("error_policy", "stop"),
    }
    assert "Autostart:      disable" in virsh("dominfo", domain.uuid)
    assert "Persistent:     yes" in virsh("dominfo", domain.uuid)


async def test_lack_of_memory_is_reported_and_the_domain_fails(host: LibvirtHost):
    facts = await host.backend.facts()
    domain = host.domain(memory_mib=64 * facts.memory_mib)
    await host.backend.define(domain)
    with pytest.raises(BlixardError) as caught:
        await host.backend.start(domain.uuid)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    found = await host.backend.observe(domain.uuid)
    assert found is not None
    assert found.state is DomainState.FAILED


async def test_missing_disk_is_a_failed_precondition(host: LibvirtHost):
    domain = host.domain()
    await host.backend.define(domain)
    Path(domain.overlay.path).unlink()
    with pytest.raises(BlixardError) as caught:
        await host.backend.start(domain.uuid)
    assert caught.value.code is Code.FAILED_PRECONDITION
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)


async def test_a_paused_guest_is_resumed_by_start(host: LibvirtHost):
    domain = await running(host)
    pid = (await host.backend.observe(domain.uuid)).pid
    await asyncio.to_thread(virsh, "suspend", domain.uuid)
    found = await host.backend.observe(domain.uuid)
    assert (found.state, found.reason) == (DomainState.PAUSED, "paused on request")
    await host.backend.start(domain.uuid)
    found = await host.backend.observe(domain.uuid)
    assert (found.state, found.pid) == (DomainState.RUNNING, pid)


async def test_saved_guest_that_is_restored_paused_can_be_shut_down(
    host: LibvirtHost, watcher: Watcher
):
    """libvirt reports such a guest as migrating for as long as it is paused."""
    domain = await running(host)
    await host.wait_booted(domain)
    await asyncio.to_thread(virsh, "managedsave", domain.uuid, "--paused")
    await host.backend.start(domain.uuid)
    found = await host.backend.observe(domain.uuid)
    assert found is not None
    assert (found.state, found.macs) == (DomainState.PAUSED, (domain.nics[0].mac,))
    await host.backend.shutdown(domain.uuid)
    await watcher.until(domain.uuid, lambda observation: observation.state is DomainState.STOPPED)


async def test_the_observed_pid_is_the_guests_process(host: LibvirtHost):
    domain = await running(host)
    found = await host.backend.observe(domain.uuid)
    command = Path(f"/proc/{found.pid}/cmdline").read_bytes().split(b"\0")
    assert b"qemu" in command[0]
    assert domain.uuid.encode() in command


async def test_a_refused_definition_leaves_nothing(host: LibvirtHost):
    domain = host.domain(vcpus=5000)  # more than any machine type supports
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(domain)
    assert caught.value.code is Code.UNSUPPORTED
    assert not Path(domain.directory).exists()
    assert await host.backend.observe(domain.uuid) is None


async def test_losing_libvirtd_is_followed_by_a_resync(host: LibvirtHost, tmp_path: Path):
    from blixard.hypervisor.libvirt.backend import LibvirtBackend

    proxy = Proxy(tmp_path / "sock")
    await proxy.start()
    backend = LibvirtBackend(Accelerator.TCG, owner=host.owner, uri=proxy.uri)
    await backend.open()
    domain = await running(host)
    proxy.cut()
    async with asyncio.timeout(60):
        async for event in backend.events():
            if event.resync:
                break
    found = await backend.observe_all()
    assert [(entry.uuid, entry.state) for entry in found] == [(domain.uuid, DomainState.RUNNING)]
    await backend.close()
    await proxy.stop()


async def test_define_whose_reply_is_lost_can_be_repeated(host: LibvirtHost, tmp_path: Path):
    from blixard.hypervisor.libvirt import domain_calls as module
    from blixard.hypervisor.libvirt.backend import LibvirtBackend

    proxy = Proxy(tmp_path / "sock")
    await proxy.start()
    backend = LibvirtBackend(
        Accelerator.TCG, owner=host.owner, uri=proxy.uri, call_timeout_seconds=2
    )
    await backend.open()
    domain = host.domain()
    original = module.domain_xml

    def freezing(*values: object, **options: object) -> str:
        proxy.flowing.clear()
        return original(*values, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, "domain_xml", freezing)
        with pytest.raises(BlixardError) as caught:
            await backend.define(domain)
    assert caught.value.code is Code.UNAVAILABLE
    assert {path.name for path in Path(domain.directory).iterdir()} == {
        "root.qcow2",
        "seed.iso",
        "ignition.json",
    }
    proxy.flowing.set()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await backend.close()
    await proxy.stop()


@pytest.fixture
def small_disk(host: LibvirtHost) -> Iterator[Path]:
    """A 1 MiB file system that holds the host's new domains."""
    path = host.root / "small"
    path.mkdir()
    mount = ("mount", "-t", "tmpfs", "-o", "size=1m,mode=0711", "bxtest", str(path))
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        pytest.skip("this process may not mount a tmpfs")
    original_root, host.root = host.root, path
    yield path
    host.root = original_root
    for domain in host._domains.values():
        virsh("destroy", domain.uuid)
        virsh("undefine", domain.uuid)
    subprocess.run(("umount", str(path)), check=True)


async def test_running_guest_undefined_externally_has_revision_zero(host: LibvirtHost):
    domain = await running(host)
    assert (await host.backend.observe(domain.uuid)).revision == domain.revision
    await asyncio.to_thread(virsh, "undefine", domain.uuid)
    found = await host.backend.observe(domain.uuid)
    assert (found.state, found.revision) == (DomainState.RUNNING, 0)
    await host.backend.define(domain)
    again = await host.backend.observe(domain.uuid)
    assert (again.pid, again.revision) == (found.pid, domain.revision)
    assert domain.uuid in await asyncio.to_thread(virsh, "list", "--persistent", "--uuid")


async def guest_on_full_disk(host: LibvirtHost, small_disk: Path, watcher: Watcher) -> Domain:
    """Start a guest that fills the host's disk, and wait until it is paused."""
    base = small_disk.parent / "writing.img"
    base.write_bytes(writing_boot_sector().ljust(BASE_BYTES, b"\0"))
    domain = host.domain()
    overlay = msgspec.structs.replace(
        domain.overlay, base_path=str(base), size_bytes=8 * BASE_BYTES
    )
    domain = msgspec.structs.replace(domain, overlay=overlay)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await watcher.until(domain.uuid, is_full)
    return domain


def is_full(found: Observation | None) -> bool:
    return (
        found is not None
        and found.state is DomainState.PAUSED
        and found.reason == "vda: no space left on the host's disk"
    )


async def test_full_disk_pauses_the_guest_with_a_reason(
    host: LibvirtHost, small_disk: Path, watcher: Watcher
):
    domain = await guest_on_full_disk(host, small_disk, watcher)
    subprocess.run(("mount", "-o", "remount,size=16m", str(small_disk)), check=True)
    await host.backend.start(domain.uuid)
    assert (await host.backend.observe(domain.uuid)).state is DomainState.RUNNING


@pytest.mark.long
async def test_full_disk_reason_survives_power_operations(
    host: LibvirtHost, small_disk: Path, watcher: Watcher
):
    domain = await guest_on_full_disk(host, small_disk, watcher)
    for method in ("pause", "shutdown", "resume", "reset"):
        await getattr(host.backend, method)(domain.uuid)
        found = await watcher.until(domain.uuid, is_full)
        assert found is not None, method


async def test_events_of_managed_domains_need_no_lookup(
    host: LibvirtHost, watcher: Watcher, monkeypatch: pytest.MonkeyPatch
):
    from blixard.hypervisor.libvirt.domain import lookup

    lookups: list[str] = []
    real = lookup.is_managed

    def counting(connect: object, *, uuid: str, owner: str) -> bool:
        lookups.append(uuid)
        return real(connect, uuid=uuid, owner=owner)

    monkeypatch.setattr(lookup, "is_managed", counting)
    domain = await running(host)
    await asyncio.to_thread(virsh, "suspend", domain.uuid)
    found = await watcher.until(
        domain.uuid, lambda observation: observation.state is DomainState.PAUSED
    )
    assert found is not None
    assert lookups.count(domain.uuid) <= 1, "only the first event can need a lookup"


METADATA_URI = "https://blixard.dev/xmlns/domain/1"


async def test_removed_metadata_is_noticed_and_restored(host: LibvirtHost, watcher: Watcher):
    domain = await running(host)
    before = await host.backend.observe(domain.uuid)
    await asyncio.to_thread(
        virsh, "metadata", domain.uuid, METADATA_URI, "--config", "--live", "--remove"
    )
    assert await watcher.until(domain.uuid, lambda found: found is None) is None
    await host.backend.define(domain)
    after = await host.backend.observe(domain.uuid)
    assert (after.pid, after.revision) == (before.pid, before.revision)


async def test_domain_without_metadata_is_undefined_with_its_directory(host: LibvirtHost):
    domain = await running(host)
    await asyncio.to_thread(virsh, "metadata", domain.uuid, METADATA_URI, "--config", "--remove")
    with pytest.raises(BlixardError) as caught:
        await host.backend.undefine(domain.uuid, str(host.root / "elsewhere"))
    assert caught.value.code is Code.FAILED_PRECONDITION
    await host.backend.undefine(domain.uuid, domain.directory)
    assert not Path(domain.directory).exists()
    assert domain.uuid not in virsh("list", "--all", "--uuid")
