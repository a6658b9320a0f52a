"""How an image comes into the store and its record with it: by upload, from a file, from a URL."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager

from blixard.aiokit.blocking import in_thread
from blixard.images.preparing import Published
from blixard.images.source import open_beneath
from blixard.images.stored import StoredImage
from blixard.model import requests as r
from blixard.model.errors import BlixardError, invalid
from blixard.model.image import ImageFormat
from blixard.security.policy import Resource
from blixard.services import views
from blixard.services.actions import SEE_IMAGE
from blixard.services.arrivals import Arrivals
from blixard.services.core import Core, Request
from blixard.services.image_records import (
    ImportRequest,
    check_same_content,
    decide_put,
    image_record,
    same_content,
)
from blixard.services.importing import follow, last_item


class ImageImports:
    """VmImageService's methods that bring content here."""

    def __init__(self, arrivals: Arrivals) -> None:
        self._arrivals = arrivals

    async def upload_vm_image(self, ctx: Request, request: r.UploadVmImageRequest) -> r.ImageReply:
        """Import the call's body."""
        if (known := await self._known(ctx, request)) is not None:
            return known
        body = ctx.call.body
        assert body is not None
        with fields(size="size_bytes", source=""):
            async with self._arrivals.importing():
                upload = await ctx.core.images.begin(
                    size=request.size_bytes or None,
                    declared_format=_format(request.format),
                    expected_sha256=request.sha256,
                    published=Published(),
                )
                async with upload:
                    async for data in body:
                        await upload.write(data)
                    stored = await upload.commit()
                return await self._record(ctx, request, stored)

    async def share_vm_image(
        self, ctx: Request, request: r.ShareVmImageRequest
    ) -> AsyncIterator[r.ImportProgress]:
        """Import a file of the node, telling how far it is several times a second."""
        if (known := await self._known(ctx, request)) is not None:
            yield last_item(known)
            return
        with fields(source="path"):
            async with self._arrivals.importing(), open_source(ctx.core, request.path) as fd:
                items = follow(
                    lambda progress: ctx.core.images.import_fd(
                        fd,
                        declared_format=_format(request.format),
                        expected_sha256=request.sha256,
                        progress=progress,
                        published=Published(),
                    ),
                    name=f"import {request.path}",
                    total_bytes=os.fstat(fd).st_size,
                )
                async with aclosing(self._recorded(ctx, request, items)) as told:
                    async for item in told:
                        yield item

    async def fetch_vm_image(
        self, ctx: Request, request: r.FetchVmImageRequest
    ) -> AsyncIterator[r.ImportProgress]:
        """Import what a URL leads to, telling how far it is several times a second."""
        if (known := await self._known(ctx, request)) is not None:
            yield last_item(known)
            return
        with fields(source="url", size="url"):
            async with self._arrivals.importing():
                items = follow(
                    lambda progress: ctx.core.fetcher.fetch(
                        request.url,
                        declared_format=_format(request.format),
                        expected_sha256=request.sha256,
                        progress=progress,
                    ),
                    name=f"fetch {request.name}:{request.version}",
                    total_bytes=0,
                )
                async with aclosing(self._recorded(ctx, request, items)) as told:
                    async for item in told:
                        yield item

    async def _recorded(
        self,
        ctx: Request,
        request: ImportRequest,
        items: AsyncGenerator[r.ImportProgress | StoredImage, None],
    ) -> AsyncGenerator[r.ImportProgress, None]:
        """Pass on the progress of an import and record what it stored."""
        async with aclosing(items):
            async for item in items:
                if isinstance(item, StoredImage):
                    yield last_item(await self._record(ctx, request, item))
                else:
                    yield item

    async def _known(self, ctx: Request, request: ImportRequest) -> r.ImageReply | None:
        """The reply that needs no bytes: a repeated request, or the name has this content already.

        Under a new name the source counts: its bytes are read, and have to have the hash.
        """
        outcome = ctx.repeated()
        record = ctx.core.state.images.get(f"{request.name}:{request.version}")
        if outcome is not None:
            image = None if record is None else views.image(record, ctx.core.state)
            return r.ImageReply(image=image, changed=True)
        if not request.sha256 or record is None:
            return None
        check_same_content(record, request.sha256)
        async with self._arrivals.importing():
            stored = await content(ctx, request.sha256)
            if stored is None:
                return None
            if request.format not in {None, stored.format}:
                raise invalid("format", f"the content is {stored.format.value}")
            return await self._record(ctx, request, stored)

    async def _record(
        self,
        ctx: Request,
        request: ImportRequest,
        stored: StoredImage,
    ) -> r.ImageReply:
        record = image_record(ctx, request, stored)
        same_as = same_content(ctx.core.state, record)
        async with ctx.core.copies.keep(stored.sha256):
            outcome = await ctx.commit(lambda state: decide_put(state, record))
        healed = await ctx.core.image_health.report(stored.sha256, damaged=False)
        # It may have been deleted again in the meantime.
        image = ctx.core.state.images.get(record.key, record)
        return r.ImageReply(
            image=views.image(image, ctx.core.state),
            changed=outcome is not None or healed,
            same_as=same_as,
        )


@contextmanager
def fields(**names: str) -> Iterator[None]:
    """Name the request's fields in errors of the store, which knows them under other names."""
    try:
        yield
    except BlixardError as error:
        error.field = names.get(error.field, error.field)
        raise


@asynccontextmanager
async def open_source(core: Core, path: str) -> AsyncIterator[int]:
    """A file of the node to import, open for reading. :raises BlixardError: see `open_beneath`."""
    fd = await in_thread(lambda: open_beneath(core.import_dirs, path), undo=os.close)
    try:
        yield fd
    finally:
        await in_thread(lambda: os.close(fd))


async def content(ctx: Request, sha256: str) -> StoredImage | None:
    """What this node has of that content, if the caller sees an image of it.

    To know a hash is not to have the bytes: whoever sees none, or may see none by the policies, has
    to send them.
    """
    named = ctx.core.state.images_of_content(sha256)
    if not named and ctx.call.principal.tenants:
        return None
    about = (Resource(kind="image", name=image.key, tenant=image.owner) for image in named)
    if named and all(ctx.forbidden(SEE_IMAGE, one) for one in about):
        return None
    return await ctx.core.images.get(sha256)


def _format(declared: ImageFormat | None) -> str:
    return "" if declared is None else declared.value
