"""Client methods that import images: by upload, from a file on the node, or from a URL."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing
from pathlib import Path
from typing import BinaryIO

from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.client.caller import Body
from blixard.client.calls.base import Calls
from blixard.client.upload import FileBody, Progress, StreamBody
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import RESUMED_BYTES_MIN, CatalogEntry, ImageFormat
from blixard.model.syntax import checksums

OnStep = Callable[[str, int, int], None]
"""Called with the node's current processing step, the bytes done, and the total bytes."""

ASK_SECONDS = 0.5
"""Interval between progress polls while the node processes an upload that it has received."""
_UPLOAD_ATTEMPTS = 3


class ImageImportCalls(Calls):
    """AsyncClient's methods for importing images.

    `sha256` and `checksum` are expected hashes of the source file, before any unpacking or
    conversion. Both take any form that `blixard.model.syntax.checksums` accepts.
    """

    async def upload_image(
        self,
        path: str | os.PathLike[str] | BinaryIO,
        name: str,
        version: str,
        *,
        format: ImageFormat | None = None,  # noqa: A002 - the field's name in the schema
        sha256: str = "",
        checksum: str = "",
        metadata: Mapping[str, str] | None = None,
        progress: Progress | None = None,
        on_step: OnStep | None = None,
        tenant: str = "",
    ) -> r.ImageReply:
        """Upload an image from a local path, or from an open file such as a pipe.

        If the source is a path, an interrupted upload resumes after the data that the node has
        kept.

        :raises BlixardError: INVALID_ARGUMENT for field ``path`` if the file is unreadable.
        """
        file_name = Path(path).name if isinstance(path, str | os.PathLike) else ""
        sha256, checksum = _checksum_fields(sha256, checksum, file_name)
        request = r.UploadVmImageRequest(
            name=name,
            version=version,
            format=format,
            sha256=sha256,
            metadata=dict(metadata or {}),
            tenant=tenant,
            checksum=checksum,
        )
        if not isinstance(path, str | os.PathLike):
            return await self._upload(request, StreamBody(path, progress), on_step)
        body = await asyncio.to_thread(FileBody, Path(path), progress)
        request = replace(request, size_bytes=body.size_bytes)
        for _ in range(_UPLOAD_ATTEMPTS if body.size_bytes > RESUMED_BYTES_MIN else 0):
            if (upload := await self._remote_upload_state(name, version)) is None:
                break
            resumes = await body.begins_with(upload.kept_bytes, upload.kept_sha256, on_step)
            body.offset_bytes = upload.kept_bytes if resumes else 0
            resume_request = replace(
                request,
                resumable=True,
                offset_bytes=body.offset_bytes,
                offset_sha256=upload.kept_sha256 if resumes else "",
            )
            try:
                return await self._upload(resume_request, body, on_step)
            except BlixardError as error:
                # Retry only if the offset was rejected. That happens if the node's partial upload
                # has changed, or if the call has reached a different node.
                if error.field != "offset_bytes":
                    raise
        body.offset_bytes = 0
        return await self._upload(request, body, on_step)

    def share_image(
        self,
        path: str,
        name: str,
        version: str,
        *,
        format: ImageFormat | None = None,  # noqa: A002 - the field's name in the schema
        sha256: str = "",
        checksum: str = "",
        metadata: Mapping[str, str] | None = None,
        tenant: str = "",
    ) -> AsyncGenerator[r.ImportProgress, None]:
        """Import an image from a file on the node, and stream the progress.

        The last item has the image.
        """
        request = r.ShareVmImageRequest(
            name=name,
            version=version,
            path=path,
            format=format,
            sha256=sha256,
            metadata=dict(metadata or {}),
            tenant=tenant,
            checksum=checksum,
        )
        return self._import(request, path.rpartition("/")[2])

    def fetch_image(
        self,
        url: str,
        name: str,
        version: str,
        *,
        format: ImageFormat | None = None,  # noqa: A002 - the field's name in the schema
        sha256: str = "",
        checksum: str = "",
        metadata: Mapping[str, str] | None = None,
        tenant: str = "",
        username: str = "",
        password: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> AsyncGenerator[r.ImportProgress, None]:
        """Import an image that the node downloads from an http, https or sftp URL.

        The method streams the progress, and the last item has the image.

        :param checksum: may also be the https URL of a checksum list, which the node downloads.
        :param username: sent, with `password` and `headers`, only to the URL's own server.
        """
        request = r.FetchVmImageRequest(
            name=name,
            version=version,
            url=url,
            format=format,
            sha256=sha256,
            metadata=dict(metadata or {}),
            tenant=tenant,
            checksum=checksum,
            username=username,
            password=password,
            headers=dict(headers or {}),
        )
        return self._import(request, checksums.name_in(url))

    def pull_image(
        self, name: str, version: str, *, refresh: bool = False
    ) -> AsyncGenerator[r.ImportProgress, None]:
        """Import an image of the catalogue for all tenants, unless the image exists.

        The method streams the progress, and the last item has the image.

        :param refresh: if the vendor's file has changed, import it as a dated version.
        """
        request = r.FetchVmImageRequest(
            name=name, version=version, from_catalog=True, refresh=refresh
        )
        return self._import(request, "")

    async def image_catalog(self) -> tuple[CatalogEntry, ...]:
        """Return the images that `pull_image` can import."""
        return (await self._unary(r.ListImageCatalogRequest(), r.ListImageCatalogReply)).entries

    async def _import(
        self, request: r.ShareVmImageRequest | r.FetchVmImageRequest, file_name: str
    ) -> AsyncGenerator[r.ImportProgress, None]:
        sha256, checksum = _checksum_fields(request.sha256, request.checksum, file_name)
        request = replace(request, sha256=sha256, checksum=checksum)
        async with aclosing(self._stream_items(request, r.ImportProgress)) as items:
            async for item in items:
                yield item

    async def _upload(
        self, request: r.UploadVmImageRequest, body: Body, on_step: OnStep | None
    ) -> r.ImageReply:
        sent = asyncio.Event()

        async def body_then_signal() -> AsyncIterator[bytes]:
            async for data in body():
                yield data
            sent.set()

        async def poll_progress() -> None:
            await sent.wait()
            while on_step is not None:
                await asyncio.sleep(ASK_SECONDS)
                if (
                    upload := await self._remote_upload_state(request.name, request.version)
                ) is None:
                    return
                if upload.step:
                    on_step(upload.step, upload.done_bytes, upload.total_bytes)

        # Ignore polling errors: the upload itself reports any problem with the node.
        poll_task = spawn(poll_progress(), name="poll upload progress", on_failure=lambda _: None)
        try:
            return await self._upload_call(request, r.ImageReply, body_then_signal)
        finally:
            await cancel_and_wait(poll_task)

    async def _remote_upload_state(self, name: str, version: str) -> r.GetVmImageUploadReply | None:
        """Return the state of an upload on the node.

        Return None if the node does not report the state, as when a policy forbids the call.
        """
        try:
            request = r.GetVmImageUploadRequest(name=name, version=version)
            return await self._unary(request, r.GetVmImageUploadReply)
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE:
                raise
            return None


def _checksum_fields(sha256: str, checksum: str, file_name: str) -> tuple[str, str]:
    """Return the values for the request's fields `sha256` and `checksum`."""
    from_sha256 = checksums.parse(sha256, file_name, "sha256")
    if checksums.is_url(checksum):
        return from_sha256.sha256 or from_sha256.sha512, checksum
    from_checksum = checksums.parse(checksum, file_name)
    if from_sha256 and from_checksum:
        return (
            from_sha256.sha256 or from_sha256.sha512,
            from_checksum.sha256 or from_checksum.sha512,
        )
    return (from_sha256 or from_checksum).sha256, (from_sha256 or from_checksum).sha512
