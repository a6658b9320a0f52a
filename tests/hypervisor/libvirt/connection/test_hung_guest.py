"""The backend stays usable while a libvirt client is blocked on a hung QEMU process."""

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

TIMEOUT_SECONDS = 120
FOREIGN = """
<domain type='qemu'>
  <name>{name}</name><memory unit='MiB'>32</memory><vcpu>2</vcpu>
  <os><type arch='x86_64' machine='q35'>hvm</type></os>
</domain>
"""


@pytest.fixture(autouse=True)
def _as_libvirt_11(monkeypatch: pytest.MonkeyPatch) -> None:
    """Block reading a definition while a call waits for the guest, like libvirt 11 (not 9.0)."""
    read = libvirt.virDomain.XMLDesc

    def waiting(domain: Any, flags: int = 0) -> str:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while domain.isActive() and domain.controlInfo()[0] != libvirt.VIR_DOMAIN_CONTROL_OK:
            assert time.monotonic() < deadline
            time.sleep(0.05)
        text: str = read(domain, flags)
        return text

    monkeypatch.setattr(libvirt.virDomain, "XMLDesc", waiting)


@contextmanager
def hanging(key: str) -> Iterator[None]:
    """Stop the domain's QEMU process, and block a libvirt client on it."""
    name = virsh("dominfo", key).partition("Name:")[2].split()[0]
    pid = int(Path(f"/run/libvirt/qemu/{name}.pid").read_text())
    os.kill(pid, signal.SIGSTOP)
    command = ("virsh", "-q", "-c", LIBVIRT_URI, "shutdown", key, "--mode", "acpi")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while "occupied" not in virsh("domcontrol", key):
                assert time.monotonic() < deadline
                time.sleep(0.05)
            yield
        finally:
            with suppress(ProcessLookupError):  # some tests kill the process
                os.kill(pid, signal.SIGCONT)
            client.wait(TIMEOUT_SECONDS)


@pytest.fixture
async def guest(libvirt_host: LibvirtHost) -> Domain:
    domain = libvirt_host.domain(obeys_shutdown=False)
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.start(domain.uuid)
    await libvirt_host.wait_booted(domain)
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


async def test_hung_guest_is_observed_with_its_last_known_details(
    libvirt_host: LibvirtHost, guest: Domain
):
    before = await libvirt_host.backend.observe(guest.uuid)
    assert before is not None
    with hanging(guest.uuid):
        found = await libvirt_host.backend.observe(guest.uuid)
        assert found is not None
        assert "SIGSTOP" in found.reason
        assert found.layout is None, "a cached layout must not be recorded"
        same = {"state": before.state, "reason": before.reason, "layout": before.layout}
        assert {**_fields(found), **same} == _fields(before)


def _fields(observation: Any) -> dict[str, Any]:
    return {name: getattr(observation, name) for name in observation.__struct_fields__}


@pytest.mark.long
async def test_restarted_backend_observes_hung_and_healthy_guests(
    libvirt_host: LibvirtHost, guest: Domain, foreign: str
):
    other = libvirt_host.domain()
    await libvirt_host.backend.define(other)
    with hanging(guest.uuid), hanging(foreign):
        await libvirt_host.reopen()
        found = {entry.uuid: entry for entry in await libvirt_host.backend.observe_all()}
        assert set(found) == {guest.uuid, other.uuid}
        observed = found[guest.uuid]
        assert (observed.state, observed.revision, observed.running_revision) == (
            DomainState.PAUSED,
            1,
            1,
        )
        assert (observed.vcpus, observed.memory_mib) == (guest.vcpus, guest.memory_mib)
        assert found[other.uuid].state is DomainState.STOPPED


@pytest.mark.long
async def test_hung_foreign_domain_is_listed(libvirt_host: LibvirtHost, foreign: str):
    with hanging(foreign):
        listed = {entry.name: entry for entry in await libvirt_host.backend.list_foreign()}
    found = listed[foreign]
    assert (found.vcpus, found.memory_mib) == (2, 32)
    assert "is unresponsive" in found.problem


async def test_hung_guest_ignores_shutdown_and_can_be_destroyed(
    libvirt_host: LibvirtHost, guest: Domain
):
    with hanging(guest.uuid):
        await libvirt_host.backend.shutdown(guest.uuid)
        await libvirt_host.backend.destroy(guest.uuid)
        found = await libvirt_host.backend.observe(guest.uuid)
        assert found is not None
        assert found.state is DomainState.STOPPED


@pytest.mark.long
async def test_shutdown_of_a_hung_guest_does_not_block(libvirt_host: LibvirtHost, guest: Domain):
    """No other client is blocked, so the backend's own shutdown call is the first to hang."""
    found = await libvirt_host.backend.observe(guest.uuid)
    assert found is not None
    assert found.pid is not None
    os.kill(found.pid, signal.SIGSTOP)
    await libvirt_host.backend.shutdown(guest.uuid)
    assert "occupied" in virsh("domcontrol", guest.uuid)
    await libvirt_host.backend.undefine(guest.uuid, guest.directory)
    assert not Path(guest.directory).exists()


@pytest.mark.long
async def test_hung_guest_can_be_undefined(libvirt_host: LibvirtHost, guest: Domain):
    with hanging(guest.uuid):
        await libvirt_host.backend.undefine(guest.uuid, guest.directory)
        assert await libvirt_host.backend.observe(guest.uuid) is None
    assert not Path(guest.directory).exists()


@pytest.mark.long
async def test_many_hung_guests_do_not_block_other_domains(libvirt_host: LibvirtHost):
    """libvirtd runs only five calls per connection at a time."""
    backend = libvirt_host.backend
    domains = [libvirt_host.domain(obeys_shutdown=False) for _ in range(6)]
    for domain in domains:
        await backend.define(domain)
        await backend.start(domain.uuid)
    observed = [entry for entry in await backend.observe_all() if entry.pid is not None]
    for entry in observed:
        assert entry.pid is not None
        os.kill(entry.pid, signal.SIGSTOP)
    async with asyncio.TaskGroup() as group:
        waiting = [
            group.create_task(allow_timeout(backend.pause(entry.uuid))) for entry in observed
        ]
        while not all("occupied" in virsh("domcontrol", entry.uuid) for entry in observed):
            await asyncio.sleep(0.05)  # libvirt has no event for it
        other = libvirt_host.domain()
        await backend.define(other)
        await backend.start(other.uuid)
        assert len(await backend.observe_all()) == 7
        assert not any(task.done() for task in waiting)
        for entry in observed:
            os.kill(entry.pid, signal.SIGCONT)


async def allow_timeout(work: Any) -> None:
    """Await a call that may have timed out by the time its guest resumes."""
    try:
        await work
    except BlixardError as error:
        assert error.code is Code.UNAVAILABLE
