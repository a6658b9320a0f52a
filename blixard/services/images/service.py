"""Implements the VmImageService methods that apply, get, list, delete and verify images."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.model.tenant import named
from blixard.security.policy import Resource
from blixard.services.authz.actions import UPLOAD_IMAGE
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.node_context import NodeContext
from blixard.services.base.pages import paginate
from blixard.services.base.revisions import check_expectation
from blixard.services.images import sources as image_sources
from blixard.services.images.distribution import merge_placement, require_image
from blixard.services.images.imports import visible_stored_image
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.images.progress import TaskResult, run_with_progress
from blixard.services.images.records import (
    ApplyMemo,
    check_catalog_name,
    check_same_source,
    decide_placement,
    decide_put,
    declared_image_yaml,
    decode_memo,
    find_same_content,
    image_record,
    is_shared_image_unchanged,
    matches_checksums,
    merge_record,
)
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState


class ImageService:
    """The handlers for image records and for their files in this node's store."""

    def __init__(self, import_tracker: ImportTracker) -> None:
        self._import_tracker = import_tracker

    async def verify_vm_image(
        self, ctx: CallContext, request: r.VerifyVmImageRequest
    ) -> AsyncIterator[r.VerifyProgress]:
        """Verify this node's replica of an image against its hash, and stream the progress."""
        record = require_image(ctx.node_ctx.state, request.name, request.version)
        items = run_with_progress(
            lambda progress: ctx.node_ctx.images.verify(record.sha256, progress=progress),
            name=f"verify {record.key}",
            total_bytes=record.size_bytes,
        )
        size = record.size_bytes
        async with aclosing(items):
            async for item in items:
                if isinstance(item, TaskResult):
                    # Ask the store whether the file is intact now, because an import may have
                    # replaced the file during the verification.
                    is_intact = await ctx.node_ctx.images.is_intact(record.sha256)
                    await ctx.node_ctx.image_ports.health.report(
                        record.sha256, damaged=not is_intact
                    )
                    yield r.VerifyProgress(
                        done_bytes=size, total_bytes=size, done=True, problem=item.result
                    )
                else:
                    yield r.VerifyProgress(done_bytes=item[0], total_bytes=item[1])

    async def apply_vm_image(
        self, ctx: CallContext, request: r.ApplyVmImageRequest
    ) -> r.ApplyVmImageReply:
        """Create, change or delete an image record so that it matches the request.

        This call transfers no data. If the caller must import the image's content first, the reply
        has `needs_content` set.
        """
        key = f"{request.name}:{request.version}"
        if (stored_outcome := ctx.stored_outcome()) is not None:
            return _apply_reply(ctx.node_ctx, key, decode_memo(stored_outcome), True)
        if request.absent:
            return await self._apply_absent(ctx, request)
        if ctx.call.principal.tenants and is_shared_image_unchanged(request, ctx.node_ctx.state):
            text = views.image_yaml(ctx.node_ctx.state.images[key])
            return _apply_reply(ctx.node_ctx, key, ApplyMemo(before=text, after=text), False)
        async with self._import_tracker.track_import():
            return await self._apply_present(ctx, request, key)

    async def _apply_present(
        self, ctx: CallContext, request: r.ApplyVmImageRequest, key: str
    ) -> r.ApplyVmImageReply:
        node_ctx = ctx.node_ctx
        check_catalog_name(ctx, request)
        sums, stored = image_sources.expected_checksums(request), None
        old = node_ctx.state.images.get(key)
        if old is not None:
            check_same_source(old, sums)
            if matches_checksums(old, sums):
                stored = await visible_stored_image(ctx, old.sha256)
        elif not sums.sha512:
            stored = await visible_stored_image(ctx, sums.sha256)
            if self._is_upload_forbidden(ctx, key):
                # Creating an image from stored content has the same effect as uploading it, which a
                # policy forbids this caller. So reply with `needs_content`. The caller then has to
                # use an import RPC, such as FetchVmImage, and pass that RPC's authorization.
                stored = None
        check_expectation(request, node_ctx.state)
        before = "" if old is None else views.image_yaml(old)
        if stored is None:
            after = declared_image_yaml(request, sums)
            return r.ApplyVmImageReply(changed=True, needs_content=True, before=before, after=after)
        new = merge_record(image_record(ctx, request, stored), old)
        placing = merge_placement(node_ctx.state, new, request.placing, request.placing_mask)
        if placing != new.placed:
            new = replace(new, placing=placing)
        same_as = find_same_content(node_ctx.state, new)
        memo = ApplyMemo(before=before, after=views.image_yaml(new))
        put, place = (
            decide_put(node_ctx.state, new).body,
            decide_placement(node_ctx.state, new, memo).body,
        )
        if request.dry_run:
            ctx.dry_run(put, place)
            return _apply_reply(node_ctx, key, memo, put is not None or place is not None, same_as)
        if put is not None and place is not None:
            await ctx.commit_preliminary(place)
            place = None
        decide = decide_put if place is None else decide_placement
        async with ctx.node_ctx.image_ports.image_replicas.hold_imported(stored.sha256):
            outcome = await ctx.commit(lambda state: decide(state, new, memo))
        result_memo = memo if outcome is None else decode_memo(outcome)
        return _apply_reply(node_ctx, key, result_memo, outcome is not None, same_as)

    @staticmethod
    def _is_upload_forbidden(ctx: CallContext, key: str) -> bool:
        tenant = named(ctx.new_owner())
        return ctx.is_forbidden(UPLOAD_IMAGE, Resource(kind="image", name=key, tenant=tenant))

    async def _apply_absent(
        self, ctx: CallContext, request: r.ApplyVmImageRequest
    ) -> r.ApplyVmImageReply:
        old = ctx.node_ctx.state.images.get(f"{request.name}:{request.version}")
        if old is None:
            return r.ApplyVmImageReply()
        memo = ApplyMemo(before=views.image_yaml(old), after="")
        if request.dry_run:
            ctx.dry_run(c.DropImage(name=request.name, version=request.version))
        else:
            await self._delete_record(
                ctx, request.name, request.version, msgspec.msgpack.encode(memo)
            )
        return r.ApplyVmImageReply(changed=True, before=memo.before)

    async def get_vm_image(self, ctx: CallContext, request: r.GetVmImageRequest) -> r.ImageReply:
        """Return an image by name (its newest version), by name and version, or by hash."""
        state = ctx.node_ctx.state
        if not request.name:
            record = state.image_by_content(request.sha256)
        elif request.version:
            record = state.images.get(f"{request.name}:{request.version}")
        else:
            record = state.newest_image(request.name)
        if record is None:
            wanted = ":".join(filter(None, (request.name, request.version))) or request.sha256
            raise BlixardError(Code.NOT_FOUND, f"there is no image {wanted}", field="name")
        if request.sha256 not in {"", record.sha256}:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"image {record.key} has sha256 {record.sha256}, not {request.sha256}",
                field="sha256",
            )
        return r.ImageReply(image=views.image(record, state))

    async def list_vm_images(
        self, ctx: CallContext, request: r.ListVmImagesRequest
    ) -> r.ListVmImagesReply:
        """List all images, or all versions of one image, sorted by name and creation time."""
        state = ctx.node_ctx.state
        matching = (
            record
            for record in state.images_sorted()
            if request.name in {"", record.name} and request.tenant in {"", record.owner}
        )
        page, token = paginate(
            matching, request, lambda image: (image.name, image.created_at_ms, image.version)
        )
        images = tuple(views.image(record, state) for record in page)
        return r.ListVmImagesReply(images=images, next_page_token=token)

    async def delete_vm_image(
        self, ctx: CallContext, request: r.DeleteVmImageRequest
    ) -> r.ImageReply:
        """Delete an image record, and its file unless another record has the same content."""
        old = ctx.node_ctx.state.images.get(f"{request.name}:{request.version}")
        image = Image() if old is None else views.image(old, ctx.node_ctx.state)
        memo = msgspec.msgpack.encode(image)
        outcome = await self._delete_record(ctx, request.name, request.version, memo)
        return r.ImageReply(image=msgspec.msgpack.decode(outcome.memo, type=Image), changed=True)

    async def _delete_record(
        self, ctx: CallContext, name: str, version: str, memo: bytes
    ) -> Outcome:
        def decide(state: ClusterState) -> Decision:
            require_image(state, name, version)
            return Decision(body=c.DropImage(name=name, version=version), memo=memo)

        outcome = await ctx.commit(decide)
        assert outcome is not None
        await self._import_tracker.on_record_deleted()
        return outcome


def _apply_reply(
    node_ctx: NodeContext, key: str, memo: ApplyMemo, changed: bool, same_as: str = ""
) -> r.ApplyVmImageReply:
    record = node_ctx.state.images.get(key)
    return r.ApplyVmImageReply(
        changed=changed,
        before=memo.before,
        after=memo.after,
        image=None if record is None else views.image(record, node_ctx.state),
        same_as=same_as,
    )
