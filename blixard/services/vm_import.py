"""Implements ImportVm, which creates a VM from an archive.

The archive comes either from ExportVm (`blixard.model.vm_archive`) or from another hypervisor
(`blixard.services.machine_import`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from blixard.images.preparing import CONCURRENCY
from blixard.images.stored import StoredImage
from blixard.machines import fitting
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.image import ImageFormat
from blixard.model.vm import VmSpec
from blixard.model.vm_archive import DISKS
from blixard.scheduler import nics
from blixard.services.archive_reader import ArchiveReader
from blixard.services.arrivals import Arrivals
from blixard.services.checks_clone import import_changes
from blixard.services.core import Core, Request
from blixard.services.image_imports import fields
from blixard.services.machine_import import import_machine
from blixard.services.machine_upload import receive
from blixard.services.vm_cargo import Cargo, loading
from blixard.services.vm_landing import Landing, made_by


def import_vm(
    arrivals: Arrivals,
) -> Callable[[Request, r.ImportVmRequest], Awaitable[r.VmReply]]:
    """Return the ImportVm handler. The call's body is the archive."""
    unpackers = asyncio.Semaphore(CONCURRENCY)

    async def handle(ctx: Request, request: r.ImportVmRequest) -> r.VmReply:
        if (known := ctx.repeated()) is not None:
            return r.VmReply(vm=made_by(ctx.core, known, request.name))
        body = ctx.call.body
        assert body is not None
        async with (
            arrivals.importing(),
            loading(ctx.core) as cargo,
            receive(ctx.core, body, unpackers) as (reader, description),
        ):
            if description is None:
                return await _import_archive(ctx, request, reader, cargo)
            await arrivals.forgotten()  # sweep later: some disks only pass through the store
            return await import_machine(ctx, request, description, reader, cargo)

    return handle


async def _import_archive(
    ctx: Request, request: r.ImportVmRequest, reader: ArchiveReader, cargo: Cargo
) -> r.VmReply:
    """Import an ExportVm archive, with the caller's overrides and new identities for the NICs."""
    manifest = await reader.head()
    if request.root_disk:
        raise invalid("root_disk", "an archive of vm export has only one disk: leave it out")
    spec = _named(manifest.spec, request.name or manifest.spec.name)
    spec = replace(spec, nics=fitting.on_networks(nics.anew(spec.nics), request.networks))
    spec = replace(spec, **import_changes(request))
    cargo.boot_state = manifest.boot_state or cargo.boot_state
    landing = Landing(ctx, spec, request.power, had=manifest.spec.nics)
    if request.dry_run:
        return r.VmReply(vm=landing.foresee(cargo))
    outcome = await landing.commit(await _store(ctx.core, reader), cargo)
    return r.VmReply(vm=made_by(ctx.core, outcome, spec.name))


def _named(spec: VmSpec, name: str) -> VmSpec:
    """Rename a spec. A hostname that equals the old name follows the new name."""
    hostname = "" if spec.hostname == spec.name else spec.hostname
    return replace(spec, name=name, hostname=hostname)


async def _store(core: Core, reader: ArchiveReader) -> StoredImage:
    format_: ImageFormat = DISKS[reader.disk_name]
    with fields(**dict.fromkeys(("size", "source", "sha256", "format"), reader.disk_name)):
        upload = await core.images.begin(
            size=reader.disk_bytes,
            declared_format=format_.value,
            expected_sha256=reader.disk_sha256,
        )
        async with upload:
            async for data in reader.disk():
                await upload.write(data)
            await reader.end()
            return await upload.commit()
