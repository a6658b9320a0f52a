"""Implements ImportVm, which creates a VM from an archive.

The archive comes either from ExportVm (`blixard.model.vm_archive`) or from another hypervisor
(`blixard.services.importing.foreign`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from blixard.foreign_vms import fitting
from blixard.images.blobs.stored import StoredImage
from blixard.images.importing.prepare import CONCURRENCY
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.image import ImageFormat
from blixard.model.vm import VmSpec
from blixard.model.vm_archive import DISKS
from blixard.scheduler.vm import nics
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.services.images.imports import fields
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.importing.archive_reader import ArchiveReader
from blixard.services.importing.extra_disks import Cargo, loading
from blixard.services.importing.foreign import import_machine
from blixard.services.importing.foreign_upload import receive
from blixard.services.importing.register import Landing, made_by
from blixard.services.validation.clone import import_changes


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
        raise invalid("root_disk", "an archive from vm export has only one disk: omit root_disk")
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
