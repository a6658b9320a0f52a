"""Aborting an offline migration that fails before its transfer begins."""

from __future__ import annotations

import asyncio

import pytest

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.migration import MigrationLimits, TargetLayout
from blixard.hypervisor.host.migration_sockets import socket_paths
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import TIMEOUT_SECONDS, LibvirtHost
from tests.hypervisor.migration_hosts import ignore_progress

pytestmark = pytest.mark.libvirt


async def test_abort_returns_if_collecting_the_files_fails(libvirt_host: LibvirtHost):
    backend, domain = libvirt_host.backend, libvirt_host.domain()
    await backend.define(domain)
    await backend.start(domain.uuid)  # an offline migration refuses a running guest
    layout = TargetLayout(
        name=domain.name, directory="", base_path="", base_format="raw", owner="", live=False
    )
    sockets = socket_paths(domain.name, "op-1")
    send = backend.send(
        domain.uuid, layout, sockets, limits=MigrationLimits(), on_progress=ignore_progress
    )
    sending = asyncio.get_running_loop().create_task(send)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        # An abort has no effect until the backend has registered the migration.
        while not await backend.abort_migration(domain.uuid):
            assert not sending.done(), sending.exception()
            await asyncio.sleep(0)
    with pytest.raises(BlixardError) as caught:
        await sending
    assert caught.value.code is Code.FAILED_PRECONDITION
