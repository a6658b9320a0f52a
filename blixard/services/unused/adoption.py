"""Gives unrecorded disks the records from their descriptions.

The disks get a description of this cluster and move to their final paths before the command is
proposed. After an interruption, the disks are therefore orphans that can be adopted again.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.snapshots import check_snapshot_name
from blixard.hypervisor.host import pool_images
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.host.layout import Layout
from blixard.images.blobs.stored import StoredImage, describe
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.replicated import commands as c
from blixard.model.replicated.descriptions import DataKind, DataRef, Description
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.model.volume import VolumeRecord
from blixard.reconcile.deletion.evidence import find_disks
from blixard.reconcile.deletion.guest_data import Part
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.scheduler import described_adoption as plans
from blixard.scheduler.described_adoption import Adoption, AdoptionPlan
from blixard.scheduler.orphans import FoundDisk
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.generated_values import generate_uuid
from blixard.services.base.node_context import NodeContext
from blixard.services.unused import selection
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.descriptions import content
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.orphans import recorded_disks

_Memo = tuple[bool, str, tuple[str, ...]]
"""Whether the result is a VM, its name, and the warnings."""


class _Move(NamedTuple):
    """Data, and the UUID under which the data will be recorded."""

    data: UnrecordedData
    uuid: str


async def adopt_unused_data(
    ctx: CallContext, request: r.AdoptUnusedDataRequest
) -> r.AdoptUnusedDataReply:
    """Record a root disk as a stopped VM with its volumes, or a volume as a detached volume."""
    node_ctx, finder = ctx.node_ctx, selection.finder_for(ctx, request.node)
    async with node_ctx.gate.unrecorded_data_lock:
        if (outcome := ctx.stored_outcome()) is not None:
            return _reply(node_ctx.state, outcome.memo)
        found, warnings = await finder.find()
        entry = node_ctx.gate.trash.entries.get(request.id)
        in_entry = await finder.find_in_entry(entry) if entry else []
        data = (
            in_entry[0]
            if in_entry
            else selection.select(node_ctx.node, found, request.id, warnings)
        )
        if data.kind is DataKind.REPLICA:
            raise BlixardError(Code.FAILED_PRECONDITION, "a replica cannot be adopted", field="id")
        async with selection.locked(node_ctx, data):
            plan, moves = await _plan(node_ctx, finder, request, data, [*in_entry, *found])
            planned, memo = ctx.dry_run(*plan.images, plan.body), _memo(plan)
            if request.dry_run:
                return _reply(planned, memo)
            await run_uninterrupted(_adopt(ctx, plan, moves, planned, memo))
        return _reply(node_ctx.state, memo)


async def _plan(
    node_ctx: NodeContext,
    finder: Finder,
    request: r.AdoptUnusedDataRequest,
    data: UnrecordedData,
    found: Sequence[UnrecordedData],
) -> tuple[AdoptionPlan, list[_Move]]:
    """Return the plan, and the data that it covers with the requested data last."""
    recorded = recorded_disks(node_ctx.state)
    in_place = {each.uuid for each in found if not (each.former_root or each.trash_id)}
    moves: list[_Move] = []

    async def examine(each: UnrecordedData) -> FoundDisk:
        is_off = request.old_cluster_is_off
        await selection.require_unused(node_ctx, each, old_cluster_is_off=is_off)
        has_to_move = bool(each.former_root or each.trash_id)
        is_taken = each.uuid in recorded or (has_to_move and each.uuid in in_place)
        uuid = each.uuid if each.uuid and not is_taken else generate_uuid(node_ctx.random)
        moves.insert(0, _Move(each, uuid))
        return await _measure(node_ctx, each, uuid)

    disk, described = await examine(data), await finder.describe(data)
    if data.kind is DataKind.VOLUME:
        former = described.volumes[0] if described and described.volumes else None
        state, node = node_ctx.state, node_ctx.node
        return plans.plan_volume(state, node, disk, former, request.new_name), moves
    vm: VmRecord | None = None
    if described is not None:
        vm = described.deleted.vm if described.deleted else described.vm
    attached = {each.volume for each in vm.spec.disks} if vm else set()
    for snapshot in vm.kept_snapshots if vm else ():
        check_snapshot_name(snapshot.name)  # The name becomes part of a path.
    volumes = {}
    for record in described.volumes if described else ():
        if record.name in attached and (copy := _find_volume(found, data, record)):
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
    is_volume = data.kind is DataKind.VOLUME
    return FoundDisk(data.pool, uuid, is_volume, size_bytes, image or EMPTY_BASE_SHA256, ())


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
            images[sha256] = ImageRecord(
                name="",
                version="",
                sha256=sha256,
                format=image.format,
                size_bytes=image.size_bytes,
                virtual_size_bytes=image.virtual_size_bytes,
                holders=(node_ctx.node,) if in_store else (),
                is_iso=image.is_iso or UNSET,
            )
    return images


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
    ctx: CallContext, plan: AdoptionPlan, moves: list[_Move], planned: ClusterState, memo: bytes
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
    for move in moves:
        await _move(node_ctx, move)
    await ctx.commit(lambda _: Decision(body=plan.body, memo=memo))
    with suppress(BlixardError):  # The records exist, and the rest uses little space.
        await _clean_up(node_ctx, moves)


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


async def _clean_up(node_ctx: NodeContext, moves: list[_Move]) -> None:
    gate, data = node_ctx.gate, moves[-1].data
    for each, _ in moves:
        await selection.forget(node_ctx, each)
    if (entry := gate.trash.entries.get(data.trash_id)) is not None:
        moved = {path for each, _ in moves for path in each.paths}
        paths = zip(entry.data.parts, entry.view(node_ctx.node).paths, strict=True)
        rest = [Part(path, part.pool) for part, path in paths if path not in moved]
        if not any((await find_disks(gate.ports, gate.trash.reachable(rest))).values()):
            await gate.trash.forget(entry)


def _memo(plan: AdoptionPlan) -> bytes:
    if isinstance(plan.body, c.CreateVolume):
        return msgspec.msgpack.encode((False, plan.body.volume.name, ()))
    name = plan.body.vm.name
    return msgspec.msgpack.encode((True, name, [f"VM {name}: {each}" for each in plan.warnings]))


def _reply(state: ClusterState, memo: bytes) -> r.AdoptUnusedDataReply:
    is_vm, name, warnings = msgspec.msgpack.decode(memo, type=_Memo)
    vm, volume = (state.vm(name), None) if is_vm else (None, state.volumes.get(name))
    return r.AdoptUnusedDataReply(
        vm=None if vm is None else views.vm(vm, state),
        volume=None if volume is None else views.volume(volume, state.vm_by_volume(name)),
        warnings=warnings,
    )
