"""How images come in: by upload, from a file of the node, from a URL."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing
from pathlib import Path
from typing import BinaryIO

from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.client.caller import Body
from blixard.client.calls.base import Calls
from blixard.client.upload import FileBody, Progress, StreamBody
from blixard.model import checksums
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import RESUMED_BYTES_MIN, Image, ImageFormat

OnStep = Callable[[str, int, int], None]
"""Called with what the node does to a file that it has, and the bytes done and in all."""

ASK_SECONDS = 0.5
_BEGINNINGS = 3


class ImageImportCalls(Calls):
    """A group of AsyncClient's calls.

    Their `sha256` and `checksum` are the source's, in any form of `blixard.model.checksums`.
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
        """Send a local file to the cluster's store, or what an open one gives, such as a pipe.

        What an interrupted upload of a path has left on the node is not sent again.

        :raises BlixardError: INVALID_ARGUMENT with field ``path`` where it cannot be read.
        """
        file_name = Path(path).name if isinstance(path, str | os.PathLike) else ""
        sha256, checksum = _fields(sha256, checksum, file_name)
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
        for _ in range(_BEGINNINGS if body.size_bytes > RESUMED_BYTES_MIN else 0):
            if (here := await self._upload_there(name, version)) is None:
                break
            goes_on = await body.begins_with(here.kept_bytes, here.kept_sha256, on_step)
            body.offset_bytes = here.kept_bytes if goes_on else 0
            rest = replace(
                request,
                resumable=True,
                offset_bytes=body.offset_bytes,
                offset_sha256=here.kept_sha256 if goes_on else "",
            )
            try:
                return await self._upload(rest, body, on_step)
            except BlixardError as error:
                if error.field != "offset_bytes":  # else it has more by now, or is another node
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
        """Import a file that lies on the node; the last item has the image."""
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
        """Have the node import an http, https or sftp URL; the last item has the image.

        :param checksum: may also be the https address of a list, which the node reads.
        :param username: with `password` and `headers`, for the URL's own server alone.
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

    async def _import(
        self, request: r.ShareVmImageRequest | r.FetchVmImageRequest, file_name: str
    ) -> AsyncGenerator[r.ImportProgress, None]:
        sha256, checksum = _fields(request.sha256, request.checksum, file_name)
        request = replace(request, sha256=sha256, checksum=checksum)
        async with aclosing(self._items(request, r.ImportProgress)) as items:
            async for item in items:
                _check_checked(item.image, checksum)
                yield item

    async def _upload(
        self, request: r.UploadVmImageRequest, body: Body, on_step: OnStep | None
    ) -> r.ImageReply:
        sent = asyncio.Event()

        async def to_its_end() -> AsyncIterator[bytes]:
            async for data in body():
                yield data
            sent.set()

        async def ask() -> None:
            await sent.wait()
            while on_step is not None:
                await asyncio.sleep(ASK_SECONDS)
                if (here := await self._upload_there(request.name, request.version)) is None:
                    return
                if here.step:
                    on_step(here.step, here.done_bytes, here.total_bytes)

        # What goes wrong with the node, the upload hears of.
        asking = spawn(ask(), name="ask how far an upload is", on_failure=lambda _: None)
        try:
            reply = await self._send(request, r.ImageReply, to_its_end)
        finally:
            asking.cancel()
            await asyncio.wait({asking})
        _check_checked(reply.image, request.checksum)
        return reply

    async def _upload_there(self, name: str, version: str) -> r.GetVmImageUploadReply | None:
        """What the node has of an upload; None where it does not say, as an older one."""
        try:
            request = r.GetVmImageUploadRequest(name=name, version=version)
            return await self._ask(request, r.GetVmImageUploadReply)
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE:
                raise
            return None


def _fields(sha256: str, checksum: str, file_name: str) -> tuple[str, str]:
    """`sha256` and `checksum` for a request: a SHA-256 goes where every daemon reads it."""
    first = checksums.parse(sha256, file_name, "sha256")
    if checksums.is_url(checksum):
        return first.sha256 or first.sha512, checksum
    second = checksums.parse(checksum, file_name)
    if first and second:
        return first.sha256 or first.sha512, second.sha256 or second.sha512
    return (first or second).sha256, (first or second).sha512


def _check_checked(image: Image | None, checksum: str) -> None:
    """Over gRPC an older daemon passes over what it does not know."""
    if image is not None and image.source is None and len(checksum) == 128 and checksum.isalnum():
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the daemon is too old to check a SHA-512: {image.name}:{image.version} is there "
            "unchecked; delete it, and give the SHA-256 or upgrade the daemon",
            field="checksum",
        )
