"""Fixtures for hosts with a backend."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.errors import BlixardError
from tests.hypervisor.hosts import (
    LIBVIRT_URI,
    FakeHost,
    Host,
    LibvirtHost,
    Watcher,
    guest_directory,
    remove_guest_directory,
)
from tests.hypervisor.rbd_disks import RbdPool, own_rbd_pool
from tests.support.storage.ceph import Ceph
from tests.system.faults.environment import Unable
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces
from tests.system.faults.libvirt_host import libvirt_host as namespaces

SHORT_CPU_PROBE = (
    '<qemu:capabilities xmlns:qemu="http://libvirt.org/schemas/domain/qemu/1.0">'
    '<qemu:del capability="cpu-unavailable-features"/></qemu:capabilities></domain>'
)


@pytest.fixture(scope="module", autouse=True)
def _short_cpu_probe(pytestconfig: pytest.Config) -> Iterator[None]:
    """Speed up guest starts when --short-cpu-probe is given.

    At each start, libvirt queries about 400 CPU flags from QEMU one at a time, which takes two
    thirds of a boot sector guest's start time. Without this capability, libvirt queries all flags
    at once, as it does for an older QEMU. scripts/test --contract, --long and the tests with a
    daemon keep the default behaviour.
    """
    with pytest.MonkeyPatch.context() as patch:
        if pytestconfig.getoption("--short-cpu-probe"):
            connect = pytest.importorskip("libvirt").virConnect
            define = connect.defineXMLFlags

            def shortened(self: object, xml: str, flags: int) -> object:
                if "cpu-unavailable-features" not in xml:
                    xml = xml.replace("</domain>", SHORT_CPU_PROBE)
                return define(self, xml, flags)

            patch.setattr(connect, "defineXMLFlags", shortened)
        yield


@pytest.fixture
async def fake_host(tmp_path: Path) -> AsyncIterator[FakeHost]:
    host = FakeHost(tmp_path)
    await host.backend.open()
    yield host
    await host.clean_up()


@pytest.fixture
async def libvirt_host() -> AsyncIterator[LibvirtHost]:
    pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")
    root = guest_directory()
    try:
        host = LibvirtHost(root)
        try:
            await host.backend.open()
        except BlixardError as error:
            pytest.skip(f"{LIBVIRT_URI} cannot be opened: {error}")
        yield host
        await host.clean_up()
    finally:
        remove_guest_directory(root)


@pytest.fixture
def pool(ceph: Ceph, rbd_pool: CephConnection) -> Iterator[RbdPool]:
    """An empty RBD pool."""
    with own_rbd_pool(ceph, rbd_pool) as own:
        yield own


@pytest.fixture(scope="module")
def two_libvirts() -> Iterator[tuple[Namespaces, Namespaces]]:
    """Two hosts in separate namespaces, each with its own libvirtd."""
    pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")
    try:
        with namespaces() as first, namespaces() as second:
            yield first, second
    except Unable as error:
        pytest.skip(str(error))


@pytest.fixture(params=["fake", pytest.param("libvirt", marks=pytest.mark.libvirt)])
def host(request: pytest.FixtureRequest) -> Host:
    chosen: Host = request.getfixturevalue(f"{request.param}_host")
    return chosen


@pytest.fixture
async def watcher(host: Host) -> AsyncIterator[Watcher]:
    watcher = Watcher(host.backend)
    async with asyncio.TaskGroup() as group:
        watch_task = group.create_task(watcher.run())
        yield watcher
        watch_task.cancel()
