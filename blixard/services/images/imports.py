"""Imports an image from an upload, a file on the node or a URL, and commits its record."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import ExitStack, aclosing, asynccontextmanager, contextmanager, suppress

from msgspec.structs import replace

from blixard.aiokit.abandonable import run_abandonable
from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.images.blobs.stored import StoredImage
from blixard.images.importing.checksums import ImportOptions
from blixard.images.importing.partial import no_saved_prefix_error
from blixard.images.importing.resume import SavedPrefix
from blixard.images.importing.source import open_beneath
from blixard.images.remote.urls import have_same_origin, parse_url
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.image import ImageFormat, SourceFile
from blixard.model.replicated.records import ImageRecord
from blixard.model.syntax import checksums
from blixard.model.syntax.checksums import Checksums
from blixard.security.policy import Resource
from blixard.services.authz.actions import GET_IMAGE
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images import sources as image_sources
from blixard.services.images.catalog import CatalogPuller
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.images.progress import last_item, stream_import
from blixard.services.images.records import (
    ImportRequest,
    check_catalog_name,
    check_same_source,
    decide_put,
    find_same_content,
    image_record,
    matches_checksums,
)
from blixard.services.views import records as views

OPEN_SECONDS = 30.0
"""How long opening a file on the node may take, which includes the time for an automount."""


class ImageImportService:
    """The VmImageService handlers that add content to this node's store."""

    def __init__(self, import_tracker: ImportTracker) -> None:
        self._import_tracker = import_tracker
        self._upload_progress: dict[str, r.GetVmImageUploadReply] = {}
        self._catalog = CatalogPuller(_read_checksums, self._download)

    async def upload_vm_image(
        self, ctx: CallContext, request: r.UploadVmImageRequest
    ) -> r.ImageReply:
        """Import the call's body."""
        sums = image_sources.expected_checksums(request)
        if (reply := await self._reply_without_transfer(ctx, request, sums)) is not None:
            return reply
        body, key = ctx.call.body, _upload_key(ctx, request)
        assert body is not None

        def on_step(step: str, done: int, total: int) -> None:
            self._upload_progress[key] = r.GetVmImageUploadReply(
                step=step, done_bytes=done, total_bytes=total
            )

        options = ImportOptions(
            progress=on_step,
            sha512=sums.sha512,
            resume_key=key if request.resumable else "",
            saved_prefix=await _partial_upload(ctx.node_ctx, key, request),
        )
        with rename_error_fields(size="size_bytes", source=""), ExitStack() as cleanup:
            cleanup.callback(self._upload_progress.pop, key, None)
            async with self._import_tracker.track_import():
                upload = await ctx.node_ctx.images.begin(
                    size=request.size_bytes or None,
                    declared_format=_format_name(request.format),
                    expected_sha256=sums.sha256,
                    options=options,
                )
                async with upload:
                    async for data in body:
                        await upload.write(data)
                    stored = await upload.commit()
                return await self._commit_record(ctx, request, stored)

    async def get_vm_image_upload(
        self, ctx: CallContext, request: r.GetVmImageUploadRequest
    ) -> r.GetVmImageUploadReply:
        """Return the progress of the caller's own upload, whether running or interrupted."""
        key = _upload_key(ctx, request)
        if (prefix := await ctx.node_ctx.images.saved_prefix(key)) is not None:
            return r.GetVmImageUploadReply(kept_bytes=prefix.size_bytes, kept_sha256=prefix.sha256)
        return self._upload_progress.get(key, r.GetVmImageUploadReply())

    async def share_vm_image(
        self, ctx: CallContext, request: r.ShareVmImageRequest
    ) -> AsyncIterator[r.ImportProgress]:
        """Import a file on this node, and report progress several times per second."""
        sums = image_sources.expected_checksums(request)
        if (reply := await self._reply_without_transfer(ctx, request, sums)) is not None:
            yield last_item(reply)
            return
        with rename_error_fields(source="path"):
            async with (
                self._import_tracker.track_import(),
                open_source(ctx.node_ctx, request.path) as fd,
            ):
                # Use a thread, because the file may be on a mount that hangs.
                status = await in_thread(lambda: os.fstat(fd))
                items = stream_import(
                    lambda progress, on_step: ctx.node_ctx.images.import_fd(
                        fd,
                        declared_format=_format_name(request.format),
                        expected_sha256=sums.sha256,
                        progress=progress,
                        options=ImportOptions(progress=on_step, sha512=sums.sha512),
                    ),
                    name=f"import {request.path}",
                    total_bytes=status.st_size,
                )
                async with aclosing(self._stream_and_record(ctx, request, items)) as updates:
                    async for item in updates:
                        yield item

    async def fetch_vm_image(
        self, ctx: CallContext, request: r.FetchVmImageRequest
    ) -> AsyncIterator[r.ImportProgress]:
        """Import an image from a URL or the catalogue, and report the progress."""
        if request.from_catalog:
            items = self._catalog.pull(ctx, request)
        else:
            items = self._download(ctx, request, await _read_checksums(ctx, request))
        async with aclosing(items):
            async for item in items:
                yield item

    async def _download(
        self, ctx: CallContext, request: r.FetchVmImageRequest, sums: Checksums
    ) -> AsyncGenerator[r.ImportProgress, None]:
        if (reply := await self._reply_without_transfer(ctx, request, sums)) is not None:
            yield last_item(reply)
            return
        # Identify the partial download by its checksum if there is one, and not by its URL, because
        # a signed URL can change while the file stays the same.
        key = _resume_key(ctx, "fetch", str(sums) if sums else request.url)
        with rename_error_fields(source="url", size="url"):
            async with self._import_tracker.track_import():
                items = stream_import(
                    lambda progress, on_step: ctx.node_ctx.image_ports.fetcher.fetch(
                        request.url,
                        declared_format=_format_name(request.format),
                        expected_sha256=sums.sha256,
                        progress=progress,
                        options=ImportOptions(progress=on_step, sha512=sums.sha512, resume_key=key),
                        headers=image_sources.request_headers(request),
                    ),
                    name=f"fetch {request.name}:{request.version}",
                    total_bytes=0,
                )
                async with aclosing(self._stream_and_record(ctx, request, items)) as updates:
                    async for item in updates:
                        yield item

    async def _stream_and_record(
        self,
        ctx: CallContext,
        request: ImportRequest,
        items: AsyncGenerator[r.ImportProgress | StoredImage, None],
    ) -> AsyncGenerator[r.ImportProgress, None]:
        """Yield an import's progress, and commit the record for the stored image."""
        async with aclosing(items):
            async for item in items:
                if isinstance(item, StoredImage):
                    yield last_item(await self._commit_record(ctx, request, item))
                else:
                    yield item

    async def _reply_without_transfer(
        self, ctx: CallContext, request: ImportRequest, sums: Checksums
    ) -> r.ImageReply | None:
        """Return a reply if the import needs no transfer, otherwise None.

        No transfer is needed if the call is a retry, or if the image already exists with the
        requested content. For a new name or version, the source is always read and verified against
        the checksum, even if this node already has content with that checksum.
        """
        outcome = ctx.stored_outcome()
        record = ctx.node_ctx.state.images.get(f"{request.name}:{request.version}")
        if outcome is not None:
            image = None if record is None else views.image(record, ctx.node_ctx.state)
            return r.ImageReply(image=image, changed=True)
        check_catalog_name(ctx, request)
        if record is None:
            return None
        check_same_source(record, sums)
        if not matches_checksums(record, sums):
            return None
        async with self._import_tracker.track_import():
            stored = await visible_stored_image(ctx, record.sha256)
            if stored is None:
                return _reply_if_on_other_nodes(ctx, request, record)
            if request.format not in {None, stored.format}:
                raise invalid(
                    "format", f"does not match the content, which is {stored.format.value}"
                )
            return await self._commit_record(ctx, request, stored)

    async def _commit_record(
        self,
        ctx: CallContext,
        request: ImportRequest,
        stored: StoredImage,
    ) -> r.ImageReply:
        if stored.source is not None:
            stored = await self._reuse_existing_content(ctx, request, stored, stored.source)
        record = image_record(ctx, request, stored)
        same_as = find_same_content(ctx.node_ctx.state, record)
        async with ctx.node_ctx.image_ports.image_replicas.hold_imported(stored.sha256):
            outcome = await ctx.commit(lambda state: decide_put(state, record))
        was_repaired = await ctx.node_ctx.image_ports.health.report(stored.sha256, damaged=False)
        # The image may have been deleted again in the meantime.
        image = ctx.node_ctx.state.images.get(record.key, record)
        return r.ImageReply(
            image=views.image(image, ctx.node_ctx.state),
            changed=outcome is not None or was_repaired,
            same_as=same_as,
            warnings=await _import_warnings(ctx.node_ctx, request, stored)
            if outcome is not None
            else (),
        )

    async def _reuse_existing_content(
        self, ctx: CallContext, request: ImportRequest, stored: StoredImage, source: SourceFile
    ) -> StoredImage:
        """Return the content to record: `stored`, or the content that the image already has.

        An image with this name and version keeps its content if that content was converted from the
        same source file. This matters because two imports of one source file can produce different
        bytes. That happens if the qemu-img version differs, or if an older release treated the file
        as raw.
        """
        old = ctx.node_ctx.state.images.get(f"{request.name}:{request.version}")
        if old is None or old.sha256 == stored.sha256 or old.made_of.sha256 != source.sha256:
            return stored
        if (existing := await visible_stored_image(ctx, old.sha256)) is None:
            return stored
        await self._import_tracker.on_record_deleted()
        return replace(
            existing, source=replace(old.made_of, sha512=source.sha512) if source.sha512 else None
        )


def _reply_if_on_other_nodes(
    ctx: CallContext, request: ImportRequest, record: ImageRecord
) -> r.ImageReply | None:
    """Return a no-change reply, or None if the image must be imported on this node.

    The image exists, but this node does not store it. The import is skipped only if another node
    has an intact replica, and the request gives its checksum as the URL of a checksum list.

    Normally a client first calls ApplyVmImage with the checksum, to learn whether the cluster has
    the image. If the client then imports an existing image anyway, it wants a replica on this node.
    But a client that has only the URL of a checksum list does not know the checksum, and cannot
    call ApplyVmImage first. Such a client's import is therefore not a request for a replica.
    """
    has_intact_replica = bool({*record.holders} - {*record.damaged_on, ctx.node_ctx.node})
    same = request.metadata in ({}, record.metadata) and request.tenant in {"", record.owner}
    if image_sources.checksum_list_url(request) and has_intact_replica and same:
        return r.ImageReply(image=views.image(record, ctx.node_ctx.state))
    return None


def _resume_key(ctx: CallContext, kind: str, subject: str) -> str:
    """Return the key that identifies a partial import.

    The key includes the caller's identity, so that no other caller can resume the import.
    """
    principal = ctx.call.principal
    return "\0".join((principal.describe(), *principal.tenants, kind, subject))


def _upload_key(
    ctx: CallContext, request: r.UploadVmImageRequest | r.GetVmImageUploadRequest
) -> str:
    return _resume_key(ctx, "upload", f"{request.name}:{request.version}")


async def _partial_upload(
    node_ctx: NodeContext, key: str, request: r.UploadVmImageRequest
) -> SavedPrefix | None:
    """Return the partial upload to resume.

    :raises BlixardError: if this node has no partial upload with the request's offset and hash.
    """
    if not request.offset_bytes:
        return None
    prefix = await node_ctx.images.saved_prefix(key)
    if prefix is None or (prefix.size_bytes, prefix.sha256) != (
        request.offset_bytes,
        request.offset_sha256,
    ):
        raise no_saved_prefix_error()
    return prefix


async def _read_checksums(ctx: CallContext, request: r.FetchVmImageRequest) -> Checksums:
    """Return the expected checksums, from the checksum list if the request gives its URL."""
    if not (address := image_sources.checksum_list_url(request)):
        return image_sources.expected_checksums(request)
    is_same_origin = have_same_origin(parse_url(address), parse_url(request.url))
    headers = image_sources.request_headers(request) if is_same_origin else {}
    with rename_error_fields(url="checksum"):
        data = await ctx.node_ctx.image_ports.fetcher.read(
            address, headers, max_bytes=checksums.TEXT_BYTES_MAX
        )
    return image_sources.expected_checksums(request, checksums.decoded(data))


async def _import_warnings(
    node_ctx: NodeContext, request: ImportRequest, stored: StoredImage
) -> tuple[str, ...]:
    """Return warnings about options that were honoured but may be unintended."""
    warnings = []
    if (
        isinstance(request, r.FetchVmImageRequest)
        and image_sources.request_headers(request)
        and parse_url(request.url).scheme == "http"
    ):
        warnings.append("the password and headers are sent unencrypted over http: use https")
    if request.format is ImageFormat.RAW and await node_ctx.images.is_archive(stored.sha256):
        warnings.append(
            "the archive itself was imported as a raw disk, as declared: to use the disk inside "
            "the archive, delete the image and import it without a format"
        )
    return tuple(warnings)


@contextmanager
def rename_error_fields(**names: str) -> Iterator[None]:
    """Translate the field names in the image store's errors to the request's field names."""
    try:
        yield
    except BlixardError as error:
        error.field = names.get(error.field, error.field)
        raise


def _close_unused(fd: int) -> None:
    # A mount that has failed reports an error, but the descriptor is released nevertheless.
    with suppress(OSError):
        os.close(fd)


@asynccontextmanager
async def open_source(node_ctx: NodeContext, path: str) -> AsyncIterator[int]:
    """Open a file on this node for import.

    :raises BlixardError: if the file cannot be opened or is outside the import directories.
    """
    # On a hung mount, each attempt would occupy a thread of the shared executor indefinitely.
    try:
        async with asyncio.timeout(OPEN_SECONDS):
            fd = await run_abandonable(
                lambda: open_beneath(node_ctx.image_ports.import_dirs, path),
                undo=_close_unused,
                name="open an import source",
            )
    except TimeoutError:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot open {path!r} within {OPEN_SECONDS:g} s, because its file system does not "
            "respond: check the mount, or upload the file",
            field="source",
        ) from None
    async with closing_in_thread(fd):
        yield fd


async def visible_stored_image(ctx: CallContext, sha256: str) -> StoredImage | None:
    """Return the stored image with this hash, if the caller may see an image with that content.

    Knowing a hash must not grant access to the data. If tenant limits or policies hide every image
    with this content from the caller, the caller has to upload the content.
    """
    records = ctx.node_ctx.state.images_by_content(sha256)
    if not records and ctx.call.principal.tenants:
        return None
    resources = (Resource(kind="image", name=image.key, tenant=image.owner) for image in records)
    if records and all(ctx.is_forbidden(GET_IMAGE, resource) for resource in resources):
        return None
    return await ctx.node_ctx.images.get(sha256)


def _format_name(declared: ImageFormat | None) -> str:
    return "" if declared is None else declared.value
