"""One guest whose QEMU hangs, ours or not, while somebody waits for it."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Domain, DomainState  # noqa: E402
from blixard.model.errors import BlixardError, Code  # noqa: E402
from tests.hypervisor.hosts import LIBVIRT_URI, LibvirtHost, virsh  # noqa: E402

pytestmark = pytest.mark.libvirt

PATIENCE_SECONDS = 120
FOREIGN = """
<domain type='qemu'>
  <name>{name}</name><memory unit='MiB'>32</memory><vcpu>2</vcpu>
  <os><type arch='x86_64' machine='q35'>hvm</type></os>
</domain>
"""


@pytest.fixture(autouse=True)
def _as_libvirt_11(monkeypatch: pytest.MonkeyPatch) -> None:
    """A definition is not read before nobody waits for the guest; 9.0 reads it at once."""
    read = libvirt.virDomain.XMLDesc

    def waiting(domain: Any, flags: int = 0) -> str:
        until = time.monotonic() + PATIENCE_SECONDS
        while domain.isActive() and domain.controlInfo()[0] != libvirt.VIR_DOMAIN_CONTROL_OK:
            assert time.monotonic() < until
            time.sleep(0.05)
        text: str = read(domain, flags)
        return text

    monkeypatch.setattr(libvirt.virDomain, "XMLDesc", waiting)


@contextmanager
def hanging(key: str) -> Iterator[None]:
    """The domain's QEMU is stopped, and a client of libvirt waits for it."""
    name = virsh("dominfo", key).partition("Name:")[2].split()[0]
    pid = int(Path(f"/run/libvirt/qemu/{name}.pid").read_text())
    os.kill(pid, signal.SIGSTOP)
    command = ("virsh", "-q", "-c", LIBVIRT_URI, "shutdown", key, "--mode", "acpi")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
        try:
            until = time.monotonic() + PATIENCE_SECONDS
            while "occupied" not in virsh("domcontrol", key):
                assert time.monotonic() < until
                time.sleep(0.05)
            yield
        finally:
            with suppress(ProcessLookupError):  # it was ended, as a test may want it to be
                os.kill(pid, signal.SIGCONT)
            client.wait(PATIENCE_SECONDS)


@pytest.fixture
async def guest(libvirt_host: LibvirtHost) -> Domain:
    domain = libvirt_host.domain(heeds=False)
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.start(domain.uuid)
    await libvirt_host.booted(domain)
    return domain


@pytest.fixture
async def foreign(libvirt_host: LibvirtHost) -> AsyncIterator[str]:
    name = f"{libvirt_host.owner}-foreign"
    path = libvirt_host.root / "foreign.xml"
    path.write_text(FOREIGN.format(name=name))
    virsh("define", str(path))
    virsh("start", name)
    yield name
    virsh("destroy", name)
    virsh("undefine", name)


async def test_it_is_seen_as_it_was_and_is(libvirt_host: LibvirtHost, guest: Domain):
    before = await libvirt_host.backend.observe(guest.uuid)
    assert before is not None
    with hanging(guest.uuid):
        found = await libvirt_host.backend.observe(guest.uuid)
        assert found is not None
        assert "SIGSTOP" in found.reason
        same = {"state": before.state, "reason": before.reason}
        assert {**_fields(found), **same} == _fields(before)


def _fields(observation: Any) -> dict[str, Any]:
    return {name: getattr(observation, name) for name in observation.__struct_fields__}


async def test_a_node_that_starts_sees_it_and_all_others(
    libvirt_host: LibvirtHost, guest: Domain, foreign: str
):
    other = libvirt_host.domain()
    await libvirt_host.backend.define(other)
    with hanging(guest.uuid), hanging(foreign):
        await libvirt_host.reopen()
        found = {each.uuid: each for each in await libvirt_host.backend.observe_all()}
        assert set(found) == {guest.uuid, other.uuid}
        seen = found[guest.uuid]
        assert (seen.state, seen.revision, seen.running_revision) == (DomainState.PAUSED, 1, 1)
        assert (seen.vcpus, seen.memory_mib) == (guest.vcpus, guest.memory_mib)
        assert found[other.uuid].state is DomainState.STOPPED


async def test_a_foreign_one_is_listed(libvirt_host: LibvirtHost, foreign: str):
    with hanging(foreign):
        listed = {each.name: each for each in await libvirt_host.backend.list_foreign()}
    found = listed[foreign]
    assert (found.vcpus, found.memory_mib) == (2, 32)
    assert "is unresponsive" in found.problem


async def test_its_power_button_is_pressed_in_vain_and_it_can_be_ended(
    libvirt_host: LibvirtHost, guest: Domain
):
    with hanging(guest.uuid):
        await libvirt_host.backend.shutdown(guest.uuid)
        await libvirt_host.backend.destroy(guest.uuid)
        found = await libvirt_host.backend.observe(guest.uuid)
        assert found is not None
        assert found.state is DomainState.STOPPED


async def test_nobody_waits_for_a_press_that_is_never_heard(
    libvirt_host: LibvirtHost, guest: Domain
):
    """No other client waits: the backend's own press is the first to."""
    found = await libvirt_host.backend.observe(guest.uuid)
    assert found is not None
    assert found.pid is not None
    os.kill(found.pid, signal.SIGSTOP)
    await libvirt_host.backend.shutdown(guest.uuid)
    assert "occupied" in virsh("domcontrol", guest.uuid)
    await libvirt_host.backend.undefine(guest.uuid, guest.directory)
    assert not Path(guest.directory).exists()


async def test_it_can_be_deleted(libvirt_host: LibvirtHost, guest: Domain):
    with hanging(guest.uuid):
        await libvirt_host.backend.undefine(guest.uuid, guest.directory)
        assert await libvirt_host.backend.observe(guest.uuid) is None
    assert not Path(guest.directory).exists()


async def test_many_that_hang_keep_nobody_from_the_others(libvirt_host: LibvirtHost):
    """libvirtd carries out five calls of one connection at a time."""
    backend = libvirt_host.backend
    domains = [libvirt_host.domain(heeds=False) for _ in range(6)]
    for domain in domains:
        await backend.define(domain)
        await backend.start(domain.uuid)
    seen = [each for each in await backend.observe_all() if each.pid is not None]
    for each in seen:
        assert each.pid is not None
        os.kill(each.pid, signal.SIGSTOP)
    async with asyncio.TaskGroup() as group:
        waiting = [group.create_task(refused(backend.pause(each.uuid))) for each in seen]
        while not all("occupied" in virsh("domcontrol", each.uuid) for each in seen):
            await asyncio.sleep(0.05)  # libvirt has no event for it
        other = libvirt_host.domain()
        await backend.define(other)
        await backend.start(other.uuid)
        assert len(await backend.observe_all()) == 7
        assert not any(task.done() for task in waiting)
        for each in seen:
            os.kill(each.pid, signal.SIGCONT)


async def refused(work: Any) -> None:
    """It may have taken too long by the time that it goes on."""
    try:
        await work
    except BlixardError as error:
        assert error.code is Code.UNAVAILABLE
