"""Gives unrecorded disks the records from their descriptions.

The disks get a description of this cluster and move to their final paths before the command is
proposed. After an interruption, the disks are therefore orphans that can be adopted again.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.snapshots import check_snapshot_name
from blixard.hypervisor.host import pool_images
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.host.layout import Layout, is_file
from blixard.hypervisor.host.shared_files import unshare
from blixard.images.blobs.stored import StoredImage, describe
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.descriptions import DataKind, DataRef, Description
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.model.syntax import validate
from blixard.model.trash import TrashKind, TrashState
from blixard.model.vm import DesiredState
from blixard.model.volume import VolumeRecord
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.evidence import find_disks
from blixard.reconcile.unused.finder import UnrecordedData
from blixard.scheduler import described_adoption as plans
from blixard.scheduler.described_adoption import Adoption, AdoptionPlan, FoundDisk
from blixard.scheduler.vm.undelete import check_images, plan_undelete
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.generated_values import generate_uuid
from blixard.services.base.node_context import NodeContext
from blixard.services.images.records import decide_put
from blixard.services.unused import selection, sources
from blixard.services.unused.sources import Source
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.descriptions import content
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.orphans import recorded_disks

_Memo = tuple[bool, str, tuple[str, ...]]
"""Whether the result is a VM, its name, and the warnings. Only an image's name has a colon."""


class _Move(NamedTuple):
    """Data, and the UUID under which the data will be recorded."""

    data: UnrecordedData
    uuid: str


def check_request(request: r.AdoptUnusedDataRequest) -> None:
    """Validate the settings, which must leave out what the data determines."""
    given = given_fields(request.spec, request.update_mask)
    if request.spec.name:
        raise invalid("spec.name", "cannot be set: use new_name")
    if fixed := given & {"name", "image", "pool", "disk_mib", "disks"}:
        raise invalid(f"spec.{min(fixed)}", "cannot be set, because the data determines it")
    validate.vm_spec(replace(request.spec, name="adopted"), given)


async def adopt_unused_data(
    ctx: CallContext, request: r.AdoptUnusedDataRequest
) -> r.AdoptUnusedDataReply:
    """Record an entry as a stopped VM with its volumes, a detached volume, or an image."""
    node_ctx, finder = ctx.node_ctx, selection.finder_for(ctx, request.node)
    async with node_ctx.gate.unrecorded_data_lock:
        if (outcome := ctx.stored_outcome()) is not None:
            return _reply(node_ctx.state, outcome.memo)
        selected = await selection.select(node_ctx, finder, request.id)
        if isinstance(selected, DeletedVmRecord):
            return await _undelete(ctx, request, selected)
        if isinstance(selected, Entry) and selected.data.kind is TrashKind.IMAGE:
            return await _adopt_image(ctx, request, selected)
        async with selection.locked(node_ctx, selected):
            source = await sources.open_source(ctx, finder, request, selected)
            if (replacement := _replacement(node_ctx, request, source)) is not None:
                return await run_uninterrupted(_replace_lost_disk(ctx, request, *replacement))
            plan, moves = await _plan(ctx, request, source)
            planned, memo = ctx.dry_run(*plan.images, plan.body), _memo(plan)
            if request.dry_run:
                return _reply(planned, memo)
            await run_uninterrupted(_adopt(ctx, source, plan, moves, planned))
        return _reply(node_ctx.state, memo)


async def _commit(
    ctx: CallContext, request: r.AdoptUnusedDataRequest, body: c.Body | None, memo: bytes
) -> r.AdoptUnusedDataReply:
    if request.dry_run:
        return _reply(ctx.dry_run(body), memo)
    await ctx.commit(lambda _: Decision(body=body, memo=memo))
    return _reply(ctx.node_ctx.state, memo)


def _refuse_settings(request: r.AdoptUnusedDataRequest, tenant: str = "") -> None:
    if given := given_fields(request.spec, request.update_mask):
        raise invalid(f"spec.{min(given)}", "applies only to a root disk that becomes a new VM")
    if tenant:
        raise invalid("tenant", "applies only to data that has no record")


async def _undelete(
    ctx: CallContext, request: r.AdoptUnusedDataRequest, deleted: DeletedVmRecord
) -> r.AdoptUnusedDataReply:
    state, vm = ctx.node_ctx.state, deleted.vm
    _refuse_settings(request, request.tenant)
    name = request.new_name or plans.free_name(vm.name, vm.uuid, state.vm_names)
    validate.vm_name(name, "new_name")
    new_name = "" if name == vm.name else name
    selection.as_call_of(
        ctx, "VmService/UndeleteVm", r.UndeleteVmRequest(vm.name, vm.uuid, new_name)
    )
    body, warnings = plan_undelete(
        state, deleted, new_name=new_name, without_nics=request.without_nics
    )
    check_images(state, vm)
    return await _commit(ctx, request, body, _encode(name, warnings, is_vm=True))


async def _adopt_image(
    ctx: CallContext, request: r.AdoptUnusedDataRequest, entry: Entry
) -> r.AdoptUnusedDataReply:
    node_ctx, sha256 = ctx.node_ctx, entry.data.key
    _refuse_settings(request)
    name, _, version = (request.new_name or "adopted").partition(":")
    version, path = version or sha256[:12], Path(*entry.view(node_ctx.node).paths)
    validate.image_name(name, "new_name")
    validate.image_version(version, "new_name")
    image = await node_ctx.gate.ports.examine("", "", partial(_read_image, path))
    if image is None or entry.is_purging:
        raise BlixardError(Code.NOT_FOUND, f"the image {path} has been removed")
    record = _image_record(sha256, image, (node_ctx.node,))
    record = replace(record, name=name, version=version, tenant=ctx.new_vm_owner())
    body, memo = decide_put(node_ctx.state, record).body, _encode(record.key)
    planned = ctx.dry_run(body)
    if request.dry_run:
        return _reply(planned, memo)
    # Import the file, which also verifies it, instead of renaming it into the store.
    with file_errors(f"reading {path}"), await in_thread(partial(path.open, "rb")) as file:
        await node_ctx.images.import_fd(
            file.fileno(), declared_format=image.format.value, expected_sha256=sha256
        )
    async with node_ctx.images.hold(sha256):
        reply = await _commit(ctx, request, body, memo)
    async with node_ctx.gate.lock(entry.data):
        is_trashed = entry.state is TrashState.TRASHED
        await (node_ctx.gate.trash.purge if is_trashed else node_ctx.gate.trash.forget)(entry)
    return reply


def _replacement(
    node_ctx: NodeContext, request: r.AdoptUnusedDataRequest, source: Source
) -> tuple[UnrecordedData, ReplaceLostDisk] | None:
    """Return the entry's disk that replaces the lost disk of the requested name, if any."""
    state, name = node_ctx.state, request.new_name
    volume = state.volumes.get(name)
    # An entry of the trash can have all disks of a VM, of which only a volume is lost.
    former = (each for each in source.disks[1:] if volume and each.uuid == volume.uuid)
    for data in (source.disks[0], *former):
        is_volume = data.kind is DataKind.VOLUME
        body = plans.plan_replacement(
            state, node_ctx.node, data.pool, data.uuid, name, is_volume=is_volume
        )
        if body and data.uuid and not data.former_root:
            return None if body.node and not upgrade_is_finished(state) else (data, body)
    return None


async def _replace_lost_disk(
    ctx: CallContext, request: r.AdoptUnusedDataRequest, data: UnrecordedData, body: ReplaceLostDisk
) -> r.AdoptUnusedDataReply:
    node_ctx, memo = ctx.node_ctx, _encode(request.new_name, is_vm=not body.volume)
    _refuse_settings(request, request.tenant)
    if not body.volume and is_file(data.disk):
        found = await _measure(node_ctx, data, data.uuid)
        if found.image_sha256 != node_ctx.state.vms[body.uuid].image_sha256:
            message = f"VM {request.new_name} has another image than the disk: choose another name"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="new_name")
    entry = node_ctx.gate.trash.entries.get(data.trash_id)
    if entry is None or entry.state is not TrashState.TRASHED:
        return await _commit(ctx, request, body, memo)
    # At its recorded path, a worker could take the disk for the lost one before the commit. A
    # volume therefore gets a new UUID, and a root disk moves under its VM's lock.
    layout = node_ctx.disk_paths.disk_layout(data.pool)
    if body.volume:
        body = replace(body, new_uuid=generate_uuid(node_ctx.random))
    target = layout.volume(body.new_uuid) if body.volume else layout.root_disk(body.uuid)
    is_locked = bool(body.volume) or entry.data.key == body.uuid
    async with nullcontext() if is_locked else node_ctx.guest_ports().vm_locks.lock(body.uuid):
        planned = ctx.dry_run(body)
        if request.dry_run:
            return _reply(planned, memo)
        await node_ctx.hypervisor().storage(data.disk).rename(data.disk, str(target))
        reply = await _commit(ctx, request, body, memo)
    with suppress(BlixardError):  # The entry's other files, such as firmware state, expire with it.
        if not await find_disks(node_ctx.gate.ports, entry.trashed_parts):
            await node_ctx.gate.trash.forget(entry)
    return reply


async def _plan(
    ctx: CallContext, request: r.AdoptUnusedDataRequest, source: Source
) -> tuple[AdoptionPlan, list[_Move]]:
    """Return the plan, and the data that it covers with the requested data last."""
    node_ctx, data, described = ctx.node_ctx, source.disks[0], source.description
    recorded, tenant = recorded_disks(node_ctx.state), request.tenant or source.tenant
    in_place = {each.uuid for each in source.others if not (each.former_root or each.trash_id)}
    moves: list[_Move] = []

    async def examine(each: UnrecordedData) -> FoundDisk:
        if each is not data:
            await sources.require_adoptable(node_ctx, request, each)
        has_to_move = bool(each.former_root or each.trash_id)
        is_taken = each.uuid in recorded or (has_to_move and each.uuid in in_place)
        uuid = each.uuid if each.uuid and not is_taken else generate_uuid(node_ctx.random)
        moves.insert(0, _Move(each, uuid))
        return await _measure(node_ctx, each, uuid)

    disk, records = await examine(data), described.volumes if described else ()
    by_label = {label: record for record in records for label in (record.uuid, record.name)}
    if data.kind is DataKind.VOLUME:
        _refuse_settings(request)
        former = by_label.get(data.label or data.uuid)
        plan = plans.plan_volume(
            node_ctx.state, node_ctx.node, disk, former, new_name=request.new_name, tenant=tenant
        )
        return plan, moves
    vm = selection.described_vm(described)
    attached = {each.volume for each in vm.spec.disks} if vm else set()
    for snapshot in vm.kept_snapshots if vm else ():
        check_snapshot_name(snapshot.name)  # The name becomes part of a path.
    volumes: dict[str, tuple[FoundDisk, VolumeRecord | None]] = {}
    for each in source.disks[1:] if data.label else ():
        former = by_label.get(each.label)
        if (
            each.kind is DataKind.VOLUME
            and (key := former.name if former else each.label) not in volumes
        ):
            volumes[key] = await examine(each), former
    candidates = () if data.label else (*source.disks, *source.others)
    for record in records:
        if record.name in attached and (copy := _find_volume(candidates, data, record)):
            volumes[record.name] = await examine(copy), record
    sha256s = {disk.image_sha256, *(sha256 for _, sha256 in (vm.images if vm else ()))}
    adoption = Adoption(
        node=node_ctx.node,
        disk=disk,
        vm=vm,
        volumes=volumes,
        images=await _find_images(node_ctx, data, sha256s - {EMPTY_BASE_SHA256}),
        user_data=_user_data(node_ctx, vm),
        new_name=request.new_name,
        without_nics=request.without_nics,
        settings=DesiredVm(
            spec=request.spec,
            given=given_fields(request.spec, request.update_mask),
            user_data=node_ctx.secrets.fingerprint(request.spec.user_data),
            state=DesiredState.STOPPED,
            tenant=tenant,
        ),
    )
    return plans.plan_vm_adoption(node_ctx.state, adoption), moves


def _find_volume(
    candidates: Sequence[UnrecordedData], root_disk: UnrecordedData, record: VolumeRecord
) -> UnrecordedData | None:
    """Return the copy of a volume that most likely belongs to the root disk."""

    def distance(copy: UnrecordedData) -> tuple[bool, bool]:
        is_apart = (copy.former_root, copy.trash_id) != (root_disk.former_root, root_disk.trash_id)
        return is_apart, copy.pool != record.location.pool

    volumes = (each for each in candidates if each.kind is DataKind.VOLUME)
    copies = (each for each in volumes if root_disk.former_root or not each.former_root)
    return min((each for each in copies if each.uuid == record.uuid), key=distance, default=None)


async def _measure(node_ctx: NodeContext, data: UnrecordedData, uuid: str) -> FoundDisk:
    run = partial(node_ctx.gate.ports.examine, data.pool, f"header {data.disk}")
    size_bytes, image = (
        await node_ctx.hypervisor().storage(data.disk).size_and_image(data.disk, run)
    )
    if size_bytes is None:
        raise BlixardError(Code.NOT_FOUND, f"the disk {data.disk} has been removed")
    if data.former_root and image and image != str(own := node_ctx.images.path(Path(image).name)):
        message = (
            f"the disk expects its base image in {Path(image).parent}, and node {node_ctx.node} "
            f"keeps it in {own.parent}: use a node with the former data directory"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return FoundDisk(data.pool, uuid, size_bytes, Path(image).name or EMPTY_BASE_SHA256)


def _user_data(node_ctx: NodeContext, vm: VmRecord | None) -> str | None:
    if vm is None or vm.sealed_user_data is UNSET:
        return ""
    try:
        return node_ctx.secrets.open(vm.sealed_user_data, user_data_of(vm.uuid))
    except BlixardError:
        return None


async def _find_images(
    node_ctx: NodeContext, data: UnrecordedData, sha256s: set[str]
) -> dict[str, ImageRecord]:
    images = {}
    for sha256 in sorted(sha256s):
        # `get` also checks the SHA-256's syntax, before the text becomes part of a path.
        in_store = image = await node_ctx.images.get(sha256)
        for layout in () if in_store else _image_places(node_ctx, data):
            read = partial(_read_image, layout.image(sha256))
            key = f"image header {layout.image(sha256)}"
            image = image or await node_ctx.gate.ports.examine(data.pool, key, read)
        if image is not None:
            images[sha256] = _image_record(sha256, image, (node_ctx.node,) if in_store else ())
    return images


def _image_record(sha256: str, image: StoredImage, holders: tuple[str, ...]) -> ImageRecord:
    return ImageRecord(
        name="",
        version="",
        sha256=sha256,
        format=image.format,
        size_bytes=image.size_bytes,
        virtual_size_bytes=image.virtual_size_bytes,
        holders=holders,
        is_iso=image.is_iso or UNSET,
    )


def _image_places(node_ctx: NodeContext, data: UnrecordedData) -> list[Layout]:
    if not (data.pool and capabilities_of(node_ctx.state, data.pool).files):
        return []
    own = node_ctx.disk_paths.layout(data.pool)
    return [own, Layout(Path(data.former_root))] if data.former_root else [own]


def _read_image(path: Path) -> StoredImage | None:
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        return describe(fd, path.name)
    finally:
        os.close(fd)


async def _adopt(
    ctx: CallContext, source: Source, plan: AdoptionPlan, moves: list[_Move], planned: ClusterState
) -> None:
    node_ctx, data = ctx.node_ctx, moves[-1].data
    await _describe(node_ctx, planned, moves)
    if isinstance(plan.body, c.CreateVm) and data.former_root:
        own, former = _image_places(node_ctx, data)
        images = [sha256 for _, sha256 in plan.body.vm.images]
        link = partial(pool_images.link_copies, former, own, images)
        await node_ctx.gate.ports.examine(data.pool, f"link images {data.path}", link)
    for image in plan.images:
        await ctx.commit_preliminary(image)
    if isinstance(plan.body, c.CreateVm) and data.label:
        await sources.copy_firmware(node_ctx, source, plan.body.vm)
    for move in moves:
        await _move(node_ctx, move)
    await ctx.commit(lambda _: Decision(body=plan.body, memo=_memo(plan)))
    with suppress(BlixardError):  # The records exist, and the rest uses little space.
        await sources.clean_up(ctx, source, [move.data for move in moves])


async def _describe(node_ctx: NodeContext, planned: ClusterState, moves: list[_Move]) -> None:
    """Replace the descriptions. One from another cluster would count as newer than the records."""
    descriptions = node_ctx.guest_ports().descriptions
    names = {volume.uuid: volume.name for volume in planned.volumes.values()}
    for data, uuid in moves:
        for pool in sorted({"", data.pool}):
            ref, position = DataRef(data.kind, uuid, pool), descriptions.position()
            described: Description | None = content.describe(
                planned, node_ctx.node, position, ref, names.get(uuid, "")
            )
            await descriptions.store.write(ref, described)


async def _move(node_ctx: NodeContext, move: _Move) -> None:
    data, uuid = move
    layout, backend = node_ctx.disk_paths.disk_layout(data.pool), node_ctx.hypervisor()
    target = layout.volume(uuid) if data.kind is DataKind.VOLUME else layout.root_disk(uuid)
    is_copy, own = uuid != data.uuid, node_ctx.files.vm(uuid)
    if is_file(data.disk):  # A replica can share its files with an old disk or with a VM.
        with file_errors(f"copying {data.disk}"):
            await in_thread(partial(unshare, Path(data.disk)))
    if is_copy and selection.owns_domain(node_ctx, data):
        await node_ctx.gate.trash.remove_domain(data.uuid)
    renames = {data.vm_directory: own.directory} if data.vm_directory else {}
    renames[data.path] = target if data.path == data.disk else target.parent
    for source, destination in renames.items():
        if source != str(destination):
            await backend.storage(source).rename(source, str(destination))
    if is_copy and data.kind is DataKind.VM:  # The metadata names the former UUID.
        with file_errors(f"removing {own.snapshot_note}"):
            await in_thread(partial(own.snapshot_note.unlink, missing_ok=True))


def _memo(plan: AdoptionPlan) -> bytes:
    if isinstance(plan.body, c.CreateVolume):
        return _encode(plan.body.volume.name)
    return _encode(plan.body.vm.name, plan.warnings, is_vm=True)


def _encode(name: str, warnings: Sequence[str] = (), *, is_vm: bool = False) -> bytes:
    return msgspec.msgpack.encode((is_vm, name, [f"VM {name}: {each}" for each in warnings]))


def _reply(state: ClusterState, memo: bytes) -> r.AdoptUnusedDataReply:
    is_vm, name, warnings = msgspec.msgpack.decode(memo, type=_Memo)
    vm, volume = (state.vm(name), None) if is_vm else (None, state.volumes.get(name))
    image = state.images.get(name)
    return r.AdoptUnusedDataReply(
        vm=None if vm is None else views.vm(vm, state),
        volume=None if volume is None else views.volume(volume, state.vm_by_volume(name)),
        image=None if image is None else views.image(image, state),
        warnings=warnings,
    )
