"""Client methods that list, verify, export and delete images."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.client.calls.base import present
from blixard.client.calls.image_imports import ImageImportCalls
from blixard.client.download import FileTarget
from blixard.client.upload import Progress
from blixard.model import requests as r
from blixard.model.image import Image


class ImageCalls(ImageImportCalls):
    """AsyncClient's methods for images."""

    def verify_image(self, name: str, version: str) -> AsyncGenerator[r.VerifyProgress, None]:
        """Verify an image by rehashing the node's file, and stream the progress.

        The last item describes any damage.
        """
        request = r.VerifyVmImageRequest(name=name, version=version)
        return self._stream_items(request, r.VerifyProgress)

    async def export_image(
        self,
        name: str,
        version: str,
        path: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        progress: Progress | None = None,
    ) -> Image:
        """Export an image to a local file.

        The file appears only after its hash is verified.

        :raises BlixardError: for field ``path``: INVALID_ARGUMENT if the file cannot be written,
            ALREADY_EXISTS if it exists. INTERNAL if the content does not match the image's record.
        """
        image = await self.image(name, version=version)
        target = await in_thread(
            lambda: FileTarget(Path(path), overwrite=overwrite), undo=FileTarget.discard
        )
        try:
            request = r.ExportVmImageRequest(name=name, version=image.version)
            async with aclosing(self._stream_items(request, r.ImageExtent)) as items:
                async for item in items:
                    await in_thread(partial(target.write, item.zeros, item.data))
                    if progress is not None:
                        progress(target.size, image.size_bytes)
            await in_thread(lambda: target.finish(image.sha256))
        finally:
            await in_thread(target.discard)
        return image

    async def apply_image(
        self,
        name: str,
        version: str,
        *,
        absent: bool = False,
        sha256: str = "",
        checksum: str = "",
        size_bytes: int = 0,
        metadata: Mapping[str, str] | None = None,
        dry_run: bool = False,
        tenant: str = "",
    ) -> r.ApplyVmImageReply:
        """Make an image's record match the arguments, or delete the image if `absent` is set.

        This call transfers no content. If the image must be imported first, the reply has
        `needs_content` set.
        """
        request = r.ApplyVmImageRequest(
            name=name,
            version=version,
            absent=absent,
            sha256=sha256,
            size_bytes=size_bytes,
            metadata=dict(metadata or {}),
            dry_run=dry_run,
            tenant=tenant,
            checksum=checksum,
        )
        return await self._unary(request, r.ApplyVmImageReply)

    async def images(self, *, name: str = "", tenant: str = "") -> tuple[Image, ...]:
        """List all images, or the versions of the image `name`."""
        return (
            await self._unary(r.ListVmImagesRequest(name=name, tenant=tenant), r.ListVmImagesReply)
        ).images

    async def image(self, name: str, *, version: str = "", sha256: str = "") -> Image:
        """Return an image, by default its newest version.

        :raises BlixardError: NOT_FOUND.
        """
        request = r.GetVmImageRequest(name=name, version=version, sha256=sha256)
        return present((await self._unary(request, r.ImageReply)).image, "image")

    async def delete_image(self, name: str, version: str) -> r.ImageReply:
        """Delete an image that no VM uses."""
        return await self._unary(r.DeleteVmImageRequest(name=name, version=version), r.ImageReply)
