"""Implements ImportVm, which creates a VM from an archive.

The archive comes either from ExportVm (`blixard.model.formats.vm_archive`) or from another
hypervisor (`blixard.services.importing.foreign`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from blixard.foreign_vms import conversion, seed
from blixard.images.blobs.stored import StoredImage
from blixard.images.importing.prepare import CONCURRENCY
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.formats.vm_archive import DISKS
from blixard.model.image import ImageFormat
from blixard.model.tenant import DEFAULT
from blixard.model.vm import Isolation, Power, VmSpec
from blixard.scheduler.backup.devices import omit_unavailable_devices
from blixard.scheduler.backup.networks import omit_missing_groups
from blixard.scheduler.backup.pools import choose_pools
from blixard.scheduler.placement.platform import without_unavailable_models
from blixard.scheduler.vm import identity, static_addresses
from blixard.scheduler.vm.machine_layout import usable_layout
from blixard.services.authz.exemptions import without_exemptions
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images.imports import rename_error_fields
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.importing.archive_reader import ArchiveReader
from blixard.services.importing.extra_disks import ExtraDisks, stage_extra_disks
from blixard.services.importing.foreign import import_foreign_vm
from blixard.services.importing.foreign_upload import open_archive
from blixard.services.importing.register import VmRegistration, created_vm
from blixard.services.validation.clone import import_overrides


def import_vm(
    import_tracker: ImportTracker,
) -> Callable[[CallContext, r.ImportVmRequest], Awaitable[r.VmReply]]:
    """Return the ImportVm handler. The call's body is the archive."""
    unpack_slots = asyncio.Semaphore(CONCURRENCY)

    async def handle(ctx: CallContext, request: r.ImportVmRequest) -> r.VmReply:
        if (stored_outcome := ctx.stored_outcome()) is not None:
            return r.VmReply(vm=created_vm(ctx.node_ctx, stored_outcome, request.name))
        body = ctx.call.body
        assert body is not None
        async with (
            import_tracker.track_import(),
            stage_extra_disks(ctx.node_ctx) as extra_disks,
            open_archive(ctx.node_ctx, body, unpack_slots) as (reader, description),
        ):
            if description is None:
                return await _import_archive(ctx, request, reader, extra_disks)
            # Disks other than the root disk pass through the image store but get no image record.
            # `on_record_deleted` schedules a cleanup, which removes such files after the import.
            await import_tracker.on_record_deleted()
            return await import_foreign_vm(ctx, request, description, reader, extra_disks)

    return handle


async def _import_archive(
    ctx: CallContext, request: r.ImportVmRequest, reader: ArchiveReader, extra_disks: ExtraDisks
) -> r.VmReply:
    """Import an ExportVm archive, with the caller's overrides."""
    manifest = await reader.read_manifest()
    if request.root_disk:
        raise invalid("root_disk", "an archive from vm export has only one disk: omit root_disk")
    spec = _with_name(manifest.spec, request.name or manifest.spec.name)
    overrides = import_overrides(request)
    spec = replace(spec, **overrides, **seed.implied_settings(overrides))
    spec = identity.for_archive(ctx.node_ctx.state, spec, overrides)
    spec = replace(spec, nics=conversion.assign_networks(spec.nics, request.networks))
    extra_disks.boot_state = manifest.boot_state or extra_disks.boot_state
    state, tenant = ctx.node_ctx.state, ctx.new_owner() or DEFAULT
    nodes = sorted(state.nodes) if extra_disks.is_empty else [ctx.node_ctx.node]
    spec, _, warnings = choose_pools(state, spec, tenant=tenant, nodes=nodes)
    starts = request.power is Power.RUNNING
    spec, group_warnings = omit_missing_groups(state, spec, tenant, starts=starts)
    spec = replace(spec, isolation=Isolation.STANDARD)  # An archive of 0.19.0 has none.
    if not ctx.authorizer.may_exempt(ctx.node_ctx, ctx.call):
        spec, isolation_warnings = without_exemptions(state, spec, tenant)
        warnings += isolation_warnings
    spec, model_warnings = without_unavailable_models(state, spec)
    spec, device_warnings = omit_unavailable_devices(state, spec, tenant=tenant, nodes=nodes)
    warnings += group_warnings + model_warnings + device_warnings
    layout, layout_warnings = usable_layout(state, manifest.layout or None)
    warnings += layout_warnings
    registration = VmRegistration(
        ctx, spec, request.power, original_nics=manifest.spec.nics, layout=layout or None
    )
    warnings += identity.copy_warnings(manifest.spec, spec)
    warnings += tuple(static_addresses.copy_warnings(manifest.spec, spec))
    if request.dry_run:
        return r.VmReply(vm=registration.preview(extra_disks), warnings=warnings)
    outcome = await registration.commit(await _store_root_disk(ctx.node_ctx, reader), extra_disks)
    return r.VmReply(vm=created_vm(ctx.node_ctx, outcome, spec.name), warnings=warnings)


def _with_name(spec: VmSpec, name: str) -> VmSpec:
    """Rename a spec. If the hostname equals the old name, change the hostname too."""
    hostname = "" if spec.hostname == spec.name else spec.hostname
    return replace(spec, name=name, hostname=hostname)


async def _store_root_disk(node_ctx: NodeContext, reader: ArchiveReader) -> StoredImage:
    format_: ImageFormat = DISKS[reader.disk_name]
    with rename_error_fields(
        **dict.fromkeys(("size", "source", "sha256", "format"), reader.disk_name)
    ):
        upload = await node_ctx.images.begin(
            size=reader.disk_bytes,
            declared_format=format_.value,
            expected_sha256=reader.disk_sha256,
        )
        async with upload:
            async for data in reader.read_disk():
                await upload.write(data)
            await reader.check_end()
            return await upload.commit()
