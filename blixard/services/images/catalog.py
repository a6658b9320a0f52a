"""Lists the image catalogue, and turns a pull from the catalogue into an import from a URL."""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from datetime import UTC, datetime
from itertools import chain, count
from typing import TypeVar

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.image import CatalogEntry
from blixard.model.replicated.records import ImageRecord
from blixard.model.syntax.checksums import Checksums
from blixard.model.tenant import SHARED
from blixard.services.base.context import CallContext
from blixard.services.images.progress import last_item
from blixard.services.images.records import matches_checksums
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState

HEARTBEAT_SECONDS = 1.0
"""The interval at which a waiting pull reports progress, so that its client does not time out."""

Progress = AsyncGenerator[r.ImportProgress, None]
VmRequestT = TypeVar("VmRequestT", r.CreateVmRequest, r.ApplyVmRequest)
ReplyT = TypeVar("ReplyT")


class CatalogPuller:
    """Pulls images on this node. Concurrent pulls of one entry share a single download."""

    def __init__(
        self,
        read_checksums: Callable[[CallContext, r.FetchVmImageRequest], Awaitable[Checksums]],
        download: Callable[[CallContext, r.FetchVmImageRequest, Checksums], Progress],
    ) -> None:
        self._read_checksums = read_checksums
        self._download = download
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def pull(self, ctx: CallContext, request: r.FetchVmImageRequest) -> Progress:
        """Import the catalogue's image unless the cluster has it, and report the progress."""
        reference = f"{request.name}:{request.version}"
        while request.refresh or reference not in ctx.node_ctx.state.images:
            entry = _require_entry(ctx, reference)
            try:
                async with asyncio.timeout(HEARTBEAT_SECONDS):
                    await self._locks[reference].acquire()
            except TimeoutError:
                yield r.ImportProgress(step="waiting")
                continue
            try:
                if not request.refresh and reference in ctx.node_ctx.state.images:
                    break
                async with aclosing(self._import_current_file(ctx, request, entry)) as items:
                    async for item in items:
                        yield item
                return
            finally:
                self._locks[reference].release()
        yield _existing_image(ctx, ctx.node_ctx.state.images[reference])

    async def _import_current_file(
        self, ctx: CallContext, request: r.FetchVmImageRequest, entry: CatalogEntry
    ) -> Progress:
        metadata = entry.metadata | request.metadata
        source = replace(request, url=entry.url, checksum=entry.checksum, metadata=metadata)
        try:
            sums = await self._read_checksums(ctx, source)
            state = ctx.node_ctx.state
            if request.refresh and (current := _find_pulled(state, entry, sums)) is not None:
                yield _existing_image(ctx, current)
                return
            if request.refresh and entry.reference in state.images:
                version = _dated_version(state, entry, ctx.node_ctx.now_ms())
                source = replace(source, version=version)
            async with aclosing(self._download(ctx, source, sums)) as items:
                async for item in items:
                    yield item
        except BlixardError as error:
            if error.field not in {"url", "checksum", "sha256"}:
                raise
            # These fields come from the node's settings, so the caller cannot correct them.
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{ctx.node_ctx.node} cannot pull {entry.reference} from the image catalogue: "
                f"{error}. Try again, check the settings images.proxy and images.catalog, or "
                "import a file under this name for the tenant shared",
            ) from error


def _require_entry(ctx: CallContext, reference: str) -> CatalogEntry:
    catalog = ctx.node_ctx.image_ports.catalog
    if reference not in catalog:
        entries = ", ".join(catalog) or "none, because images.builtin_catalog is false"
        raise BlixardError(
            Code.NOT_FOUND,
            f"the image catalogue of {ctx.node_ctx.node} has no {reference} (entries: {entries})",
            field="from_catalog",
        )
    return catalog[reference]


def _existing_image(ctx: CallContext, record: ImageRecord) -> r.ImportProgress:
    if record.owner != SHARED:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{record.key} is an image of tenant {record.owner}, and not the catalogue's: "
            f"`blixard image pull {record.key} --refresh` adds the vendor's file as a dated "
            "version",
            field="version",
        )
    is_retry = ctx.stored_outcome() is not None
    return last_item(r.ImageReply(image=views.image(record, ctx.node_ctx.state), changed=is_retry))


def _find_pulled(state: ClusterState, entry: CatalogEntry, sums: Checksums) -> ImageRecord | None:
    """Return the entry's shared image, dated or not, whose source has these checksums."""
    keys = re.compile(re.escape(entry.reference) + r"(-[0-9]{8}(\.[0-9]+)?)?")
    for image in state.images_sorted():
        if keys.fullmatch(image.key) and image.owner == SHARED and matches_checksums(image, sums):
            return image
    return None


def _dated_version(state: ClusterState, entry: CatalogEntry, now_ms: int) -> str:
    dated = f"{entry.version}-{datetime.fromtimestamp(now_ms / 1000, UTC):%Y%m%d}"
    versions = chain([dated], (f"{dated}.{number}" for number in count(2)))
    return next(version for version in versions if f"{entry.name}:{version}" not in state.images)


async def list_image_catalog(
    ctx: CallContext, request: r.ListImageCatalogRequest
) -> r.ListImageCatalogReply:
    """List this node's catalogue, without the URLs' queries, which can hold a secret."""
    entries = (
        replace(entry, url=entry.url.partition("?")[0], checksum=entry.checksum.partition("?")[0])
        for entry in ctx.node_ctx.image_ports.catalog.values()
    )
    return r.ListImageCatalogReply(entries=tuple(entries))


def with_catalog_advice(
    handler: Callable[[CallContext, VmRequestT], Awaitable[ReplyT]],
) -> Callable[[CallContext, VmRequestT], Awaitable[ReplyT]]:
    """Make a handler that creates VMs report that the catalogue has a missing image."""

    async def handle(ctx: CallContext, request: VmRequestT) -> ReplyT:
        try:
            return await handler(ctx, request)
        except BlixardError as error:
            add_pull_advice(ctx, error, request.spec.image)
            raise

    return handle


def add_pull_advice(ctx: CallContext, error: BlixardError, image: str) -> None:
    """Reword the error about a missing image if the catalogue has that image."""
    is_missing = error.code is Code.NOT_FOUND and error.field in {"spec.image", "image"}
    if is_missing and image in ctx.node_ctx.image_ports.catalog:
        error.message = f"there is no image {image} yet, but the image catalogue has it: "
        if ctx.call.principal.tenants:
            error.message += "ask an administrator to "
        else:
            error.reason = Reason.IMAGE_NOT_PULLED.value
        error.message += f"run `blixard image pull {image}`"
