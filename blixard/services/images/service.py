"""Implements the VmImageService methods that apply, get, list, delete and verify images."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing

import msgspec
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.record import Outcome
from blixard.model.tenant import named
from blixard.security.policy import Resource
from blixard.services.authz.actions import UPLOAD
from blixard.services.base.context import Decision, Request
from blixard.services.base.node_context import Core
from blixard.services.base.pages import page
from blixard.services.images import sources as image_sources
from blixard.services.images.distribution import declared
from blixard.services.images.imports import content
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.images.progress import Finished, watched
from blixard.services.images.records import (
    ApplyMemo,
    check_same_source,
    decide_place,
    decide_put,
    image_record,
    is_made_of,
    kept,
    memo_of,
    same_content,
    shared_as_it_is,
    wanted_text,
)
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState


class ImageService:
    """The handlers for image records and for their files in this node's store."""

    def __init__(self, arrivals: Arrivals) -> None:
        self._arrivals = arrivals

    async def verify_vm_image(
        self, ctx: Request, request: r.VerifyVmImageRequest
    ) -> AsyncIterator[r.VerifyProgress]:
        """Verify this node's replica of an image against its hash, and stream the progress."""
        record = ctx.core.state.images.get(f"{request.name}:{request.version}")
        if record is None:
            raise BlixardError(
                Code.NOT_FOUND,
                f"there is no image {request.name}:{request.version}",
                field="name",
            )
        items = watched(
            lambda progress: ctx.core.images.verify(record.sha256, progress=progress),
            name=f"verify {record.key}",
            total_bytes=record.size_bytes,
        )
        size = record.size_bytes
        async with aclosing(items):
            async for item in items:
                if isinstance(item, Finished):
                    # Query the store again, because an import may have replaced the file meanwhile.
                    sound = await ctx.core.images.is_sound(record.sha256)
                    await ctx.core.image_ports.health.report(record.sha256, damaged=not sound)
                    yield r.VerifyProgress(
                        done_bytes=size, total_bytes=size, done=True, problem=item.result
                    )
                else:
                    yield r.VerifyProgress(done_bytes=item[0], total_bytes=item[1])

    async def apply_vm_image(
        self, ctx: Request, request: r.ApplyVmImageRequest
    ) -> r.ApplyVmImageReply:
        """Bring an image record to the declared state, or reply that the content is needed."""
        key = f"{request.name}:{request.version}"
        if (known := ctx.repeated()) is not None:
            return _applied(ctx.core, key, memo_of(known), True)
        if request.absent:
            return await self._apply_absent(ctx, request)
        if ctx.call.principal.tenants and shared_as_it_is(request, ctx.core.state):
            text = views.image_text(ctx.core.state.images[key])
            return _applied(ctx.core, key, ApplyMemo(before=text, after=text), False)
        async with self._arrivals.importing():
            return await self._apply_present(ctx, request, key)

    async def _apply_present(
        self, ctx: Request, request: r.ApplyVmImageRequest, key: str
    ) -> r.ApplyVmImageReply:
        core = ctx.core
        sums, stored = image_sources.expected(request), None
        old = core.state.images.get(key)
        if old is not None:
            check_same_source(old, sums)
            if is_made_of(old, sums):
                stored = await content(ctx, old.sha256)
        elif not sums.sha512:
            stored = await content(ctx, sums.sha256)
            if self._no_upload(ctx, key):
                stored = None  # the caller must import it, and that call is authorized separately
        before = "" if old is None else views.image_text(old)
        if stored is None:
            after = wanted_text(request, sums)
            return r.ApplyVmImageReply(changed=True, needs_content=True, before=before, after=after)
        new = kept(image_record(ctx, request, stored), old)
        placing = declared(core.state, new, request.placing, request.placing_mask)
        if placing != new.placed:
            new = replace(new, placing=placing)
        same_as = same_content(core.state, new)
        memo = ApplyMemo(before=before, after=views.image_text(new))
        put, place = decide_put(core.state, new).body, decide_place(core.state, new, memo).body
        if request.dry_run:
            ctx.rehearse(put, place)
            return _applied(core, key, memo, put is not None or place is not None, same_as)
        if put is not None and place is not None:
            await ctx.note(place)
            place = None
        decide = decide_put if place is None else decide_place
        async with ctx.core.image_ports.copies.keep(stored.sha256):
            outcome = await ctx.commit(lambda state: decide(state, new, memo))
        done = memo if outcome is None else memo_of(outcome)
        return _applied(core, key, done, outcome is not None, same_as)

    @staticmethod
    def _no_upload(ctx: Request, key: str) -> bool:
        tenant = named(ctx.new_owner())
        return ctx.forbidden(UPLOAD, Resource(kind="image", name=key, tenant=tenant))

    async def _apply_absent(
        self, ctx: Request, request: r.ApplyVmImageRequest
    ) -> r.ApplyVmImageReply:
        old = ctx.core.state.images.get(f"{request.name}:{request.version}")
        if old is None:
            return r.ApplyVmImageReply()
        memo = ApplyMemo(before=views.image_text(old), after="")
        if request.dry_run:
            ctx.rehearse(c.DropImage(name=request.name, version=request.version))
        else:
            await self._drop(ctx, request.name, request.version, msgspec.msgpack.encode(memo))
        return r.ApplyVmImageReply(changed=True, before=memo.before)

    async def get_vm_image(self, ctx: Request, request: r.GetVmImageRequest) -> r.ImageReply:
        """Return an image by name (its newest version), by name and version, or by hash."""
        state = ctx.core.state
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
        self, ctx: Request, request: r.ListVmImagesRequest
    ) -> r.ListVmImagesReply:
        """List all images, or all versions of one image, sorted by name and creation time."""
        state = ctx.core.state
        found = (
            record
            for record in state.images_sorted()
            if request.name in {"", record.name} and request.tenant in {"", record.owner}
        )
        shown, token = page(
            found, request, lambda image: (image.name, image.created_at_ms, image.version)
        )
        images = tuple(views.image(record, state) for record in shown)
        return r.ListVmImagesReply(images=images, next_page_token=token)

    async def delete_vm_image(self, ctx: Request, request: r.DeleteVmImageRequest) -> r.ImageReply:
        """Delete an image record, and its file unless another record has the same content."""
        old = ctx.core.state.images.get(f"{request.name}:{request.version}")
        image = Image() if old is None else views.image(old, ctx.core.state)
        memo = msgspec.msgpack.encode(image)
        outcome = await self._drop(ctx, request.name, request.version, memo)
        return r.ImageReply(image=msgspec.msgpack.decode(outcome.memo, type=Image), changed=True)

    async def _drop(self, ctx: Request, name: str, version: str, memo: bytes) -> Outcome:
        def decide(state: ClusterState) -> Decision:
            key = f"{name}:{version}"
            if key not in state.images:
                raise BlixardError(Code.NOT_FOUND, f"there is no image {key}", field="name")
            return Decision(body=c.DropImage(name=name, version=version), memo=memo)

        outcome = await ctx.commit(decide)
        assert outcome is not None
        await self._arrivals.forgotten()
        return outcome


def _applied(
    core: Core, key: str, memo: ApplyMemo, changed: bool, same_as: str = ""
) -> r.ApplyVmImageReply:
    record = core.state.images.get(key)
    return r.ApplyVmImageReply(
        changed=changed,
        before=memo.before,
        after=memo.after,
        image=None if record is None else views.image(record, core.state),
        same_as=same_as,
    )
