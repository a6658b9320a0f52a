"""Implements ExportVmImage, which streams an image's content to the caller.

The caller needs the permission to change images, unless the image is shared with all tenants.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator

from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.read import ExtentReader
from blixard.model import requests as r
from blixard.services.base.context import CallContext
from blixard.services.images.distribution import require_image


async def export_vm_image(
    ctx: CallContext, request: r.ExportVmImageRequest
) -> AsyncIterator[r.ImageExtent]:
    """Stream an image's extents in order. The client verifies the SHA-256 from the image record.

    The file cannot be deleted during the export. A slow client does not block other callers.
    """
    images = ctx.node_ctx.images
    record = require_image(ctx.node_ctx.state, request.name, request.version)
    async with images.hold(record.sha256) as path:
        with storage_errors(images.root, f"read image {record.sha256}"):
            fd = await in_thread(lambda: os.open(path, os.O_RDONLY | os.O_CLOEXEC), undo=os.close)
        async with closing_in_thread(fd):
            reader = ExtentReader(fd)
            while True:
                with storage_errors(images.root, f"read image {record.sha256}"):
                    extent = await in_thread(reader.next)
                if extent is None:
                    return
                yield r.ImageExtent(zeros=extent.zeros, data=extent.data)
