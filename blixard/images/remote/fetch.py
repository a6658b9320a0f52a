"""Downloads an image from a web or SFTP server into the store, resuming after interruptions."""

from __future__ import annotations

import asyncio
import random
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace

import msgspec
import structlog
from yarl import URL

from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import ProgressListener
from blixard.images.importing.checksums import ImportOptions
from blixard.images.importing.compare import VerifyOnlyUpload
from blixard.images.importing.resume import SavedPrefix
from blixard.images.importing.upload import Upload
from blixard.images.remote.addresses import Network
from blixard.images.remote.connect import Connector
from blixard.images.remote.replies import Body, Position, Redirect, Retry, classify_response
from blixard.images.remote.resolving import DownloadInterruptedError, Resolver, resolve_with_system
from blixard.images.remote.ssh import SftpClient, SftpCredentials
from blixard.images.remote.urls import have_same_origin, parse_url, redact_url, redirect_target
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code, invalid
from blixard.security.http_proxy import NO_PROXY, HttpProxy

REDIRECTS_MAX = 5
MIRROR_ATTEMPTS = 4
"""How often a URL is asked that redirects to a server without the file."""
READ_BYTES = 1 << 20

_log = structlog.get_logger(__name__)


class DownloadLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The timeouts and retry limits of one import.

    :param total_seconds: the limit for the entire download, including pauses.
    :param failures: the allowed number of consecutive attempts that receive no data.
    :param restarts: the allowed number of restarts from the beginning because the content changed.
    :param first_pause_seconds: the first retry delay, which doubles with each consecutive failure.
    """

    connect_seconds: float = 20.0
    idle_seconds: float = 60.0
    total_seconds: float = 6 * 3600.0
    failures: int = 5
    restarts: int = 2
    first_pause_seconds: float = 1.0
    longest_pause_seconds: float = 30.0


class Downloader:
    """Downloads images into one store, at most `concurrency` at a time. Further imports wait."""

    def __init__(
        self,
        store: ImageStore,
        *,
        allowed: tuple[Network, ...] = (),
        proxy: HttpProxy = NO_PROXY,
        concurrency: int = 2,
        limits: DownloadLimits = DownloadLimits(),  # noqa: B008 - frozen
        resolve: Resolver = resolve_with_system,
        tls: ssl.SSLContext | bool = True,
        sftp: SftpCredentials = SftpCredentials(),  # noqa: B008 - frozen
    ) -> None:
        self._store = store
        self._limits = limits
        self._slots = asyncio.Semaphore(concurrency)
        self._connector = Connector(
            allowed=allowed,
            resolve=resolve,
            connect_seconds=limits.connect_seconds,
            idle_seconds=limits.idle_seconds,
            tls=tls,
            proxy=proxy,
        )
        self._sftp = SftpClient(
            sftp,
            allowed=allowed,
            resolve=resolve,
            connect_seconds=limits.connect_seconds,
            idle_seconds=limits.idle_seconds,
        )

    async def fetch(
        self,
        url: str,
        *,
        declared_format: str = "",
        expected_sha256: str = "",
        progress: ProgressListener | None = None,
        options: ImportOptions | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> StoredImage:
        """Import the file at a URL.

        On failure, the received data is deleted unless `options` makes the download resumable.

        :param expected_sha256: the content's hash, or ``""`` to accept any content.
        :param options: if given, the source may be unpacked or converted. A download that was saved
            under `options.resume_key` is resumed.
        :param headers: sent only to the URL's own origin, never to other origins after a redirect.
        :raises BlixardError: the errors of `ImageStore.begin` and `Upload.commit`, and these errors
            with field ``url``: INVALID_ARGUMENT for an invalid URL; PERMISSION_DENIED for a
            forbidden address; NOT_FOUND; FAILED_PRECONDITION if the server does not deliver the
            complete file; DEADLINE_EXCEEDED.
        """
        start = parse_url(url)
        async with self._slots:
            download = _Download(self._store, declared_format, expected_sha256, progress, options)
            try:
                await download.load_saved_prefix()
                await self._receive_with_deadline(start, headers or {}, download)
                return await download.commit()
            finally:
                await download.interrupt()

    async def read(self, url: str, headers: Mapping[str, str], *, max_bytes: int) -> bytes:
        """Download a small file, without retries after an interruption.

        :raises BlixardError: as `fetch` does.
        """
        start, data = parse_url(url), b""
        try:
            async with (
                asyncio.timeout(self._limits.connect_seconds + self._limits.idle_seconds),
                self._open_response(start, headers, Position(verified=True)) as (reply, outcome),
            ):
                if isinstance(outcome, Retry):
                    raise DownloadInterruptedError(outcome.reason)
                async for piece in reply:
                    data += piece
                    if len(data) > max_bytes:
                        raise invalid(
                            "url", f"{redact_url(start)} is longer than {max_bytes} bytes"
                        )
        except (DownloadInterruptedError, TimeoutError) as error:
            message = f"{redact_url(start)}: {str(error) or 'the server is too slow'}"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="url") from error
        return data

    async def _receive_with_deadline(
        self, start: URL, headers: Mapping[str, str], download: _Download
    ) -> None:
        try:
            async with asyncio.timeout(self._limits.total_seconds):
                await self._receive(start, headers, download)
        except TimeoutError as error:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"{redact_url(start)} was not downloaded within {self._limits.total_seconds:.0f} s",
                field="url",
            ) from error

    async def _receive(self, start: URL, headers: Mapping[str, str], download: _Download) -> None:
        """Receive the complete file, reconnecting when a connection breaks."""
        failures = restarts = 0
        while True:
            before = download.position.offset
            try:
                async with self._open_response(start, headers, download.position) as (
                    reply,
                    outcome,
                ):
                    if isinstance(outcome, Body):
                        await download.write_body(outcome.position, reply)
                        return
                    problem = outcome
            except DownloadInterruptedError as error:
                problem = Retry(reason=str(error), restart=error.restart)
            if problem.restart:
                restarts += 1
                await download.restart()
            # Any progress resets the failure count. If a server sends one byte per connection, only
            # the `total_seconds` limit ends the download.
            failures = 0 if download.position.offset > before else failures + 1
            if failures > self._limits.failures or restarts > self._limits.restarts:
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"{redact_url(start)}: {problem.reason}; gave up after "
                    f"{download.position.offset} bytes",
                    field="url",
                )
            pause = self._backoff_seconds(failures)
            _log.info(
                "image download interrupted, retrying",
                url=redact_url(start),
                reason=problem.reason,
                offset=download.position.offset,
                pause_seconds=round(pause, 1),
            )
            await asyncio.sleep(pause)

    @asynccontextmanager
    async def _open_response(
        self, start: URL, headers: Mapping[str, str], position: Position
    ) -> AsyncIterator[tuple[AsyncIterator[bytes], Body | Retry]]:
        """Follow redirects and yield the final response. Each hop's address is checked.

        A new file reaches a vendor's mirrors one by one, and the next redirect can name another.
        """
        url, redirects, misses = start, 0, 0
        if url.scheme == "sftp":
            async with self._sftp.read(url, position) as response:
                yield response
            return
        outcome: Body | Redirect | Retry | None
        while redirects <= REDIRECTS_MAX:
            is_own_origin = have_same_origin(url, start)
            hop_headers = {**(headers if is_own_origin else {}), **position.request_headers()}
            async with self._connector.get(url, hop_headers) as reply:
                try:
                    outcome = classify_response(reply.status, reply.headers, position)
                except BlixardError as error:
                    error.message = f"{redact_url(url)}: {error.message}"
                    misses += 1
                    if error.code is not Code.NOT_FOUND or is_own_origin:
                        raise
                    if misses == MIRROR_ATTEMPTS:
                        error.message += (
                            f"; {redact_url(start)} redirected {misses} times to a mirror "
                            "without the file: try again later"
                        )
                        raise
                    outcome = None
                if isinstance(outcome, Body | Retry):
                    yield reply.content.iter_chunked(READ_BYTES), outcome
                    return
            if outcome is None:
                url, redirects = start, 0
                await asyncio.sleep(self._backoff_seconds(misses))
            else:
                url, redirects = redirect_target(url, outcome.location), redirects + 1
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{redact_url(start)} redirects more than {REDIRECTS_MAX} times",
            field="url",
        )

    def _backoff_seconds(self, failures: int) -> float:
        limits = self._limits
        pause = min(
            limits.first_pause_seconds * 2.0 ** max(0, failures - 1), limits.longest_pause_seconds
        )
        return pause * random.uniform(0.5, 1.0)  # noqa: S311 - jitter, not used for security


class _Download:
    """Tracks a download's position, and writes its bytes to the store through an `Upload`."""

    def __init__(
        self,
        store: ImageStore,
        declared_format: str,
        sha256: str,
        progress: ProgressListener | None,
        options: ImportOptions | None,
    ) -> None:
        self._store = store
        self._declared_format = declared_format
        self._sha256 = sha256
        self._progress = progress
        self._upload: Upload | VerifyOnlyUpload | None = None
        self._options = options
        self._saved_prefix: SavedPrefix | None = None
        self.position = Position(verified=bool(sha256 or (options and options.sha512)))

    async def load_saved_prefix(self) -> None:
        """Set the position to the end of the data that an interrupted import saved, if any."""
        if self._options is None or not self._options.resume_key:
            return
        self._saved_prefix = saved = await self._store.saved_prefix(self._options.resume_key)
        if saved is not None:
            self.position = msgspec.structs.replace(
                self.position, offset=saved.size_bytes, total=saved.total_bytes, etag=saved.etag
            )

    async def write_body(self, position: Position, body: AsyncIterator[bytes]) -> None:
        """Write a response body, which starts at ``position``, to the upload.

        :raises DownloadInterruptedError: if the body ends before the announced length.
        """
        if position.offset == 0:
            await self.restart()
        self.position = position
        if self._upload is None:
            self._upload = await self._begin_upload(position)
        self._report()
        async for data in body:
            await self._upload.write(data)
            offset = self.position.offset + len(data)
            self.position = msgspec.structs.replace(self.position, offset=offset)
            self._report()
        if self.position.total is not None and self.position.offset < self.position.total:
            raise DownloadInterruptedError("the server sent fewer bytes than it announced")

    async def _begin_upload(self, position: Position) -> Upload | VerifyOnlyUpload:
        options = self._options
        if options is not None:
            options = replace(options, saved_prefix=self._saved_prefix, etag=position.etag)
            # Without an ETag or an expected hash, a resumed download could not be validated, so do
            # not save data for resuming.
            if not position.etag and not position.verified:
                options = replace(options, resume_key="")
        try:
            return await self._store.begin(
                size=position.total,
                declared_format=self._declared_format,
                expected_sha256=self._sha256,
                options=options,
            )
        except BlixardError as error:
            if error.field == "offset_bytes":
                raise DownloadInterruptedError(
                    "the partially downloaded data is no longer available", restart=True
                ) from error
            raise

    async def restart(self) -> None:
        """Discard the received data."""
        if self._upload is not None:
            await self._upload.abort()
        self._upload = self._saved_prefix = None
        self.position = Position(verified=self.position.verified)

    async def commit(self) -> StoredImage:
        """Validate and store the image.

        :raises BlixardError: see `Upload.commit`.
        """
        assert self._upload is not None
        return await self._upload.commit()

    async def interrupt(self) -> None:
        """End the upload unless it is committed; see `Upload.interrupt`."""
        if self._upload is not None:
            await self._upload.interrupt()

    def _report(self) -> None:
        if self._progress is not None:
            self._progress(self.position.offset, self.position.total)
