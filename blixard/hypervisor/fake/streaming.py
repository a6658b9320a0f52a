"""Implements image streaming in the fake backend.

A real guest reads a streamed base image from an NBD export. A fake guest never reads that export.
"""

from __future__ import annotations

import asyncio
import os
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import DomainState, Overlay
from blixard.hypervisor.fake.domains import DISK_ERROR_REASON, FakeDomains
from blixard.hypervisor.host import streaming_disk, unix_listener
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.layout import VmFiles

SOCKET_NAME = "image.sock"
"""The name of the export's socket in the domain's directory."""


class FakeStreaming(FakeDomains):
    """The streaming methods of `FakeBackend`."""

    async def listen_for_image(self, uuid: str) -> int:
        self._begin_call("listen_for_image", check_uuid(uuid))
        path = Path(self._require_record(uuid).domain.directory, SOCKET_NAME)
        return await in_thread(partial(unix_listener.listen, path), undo=os.close)

    async def end_streaming(self, uuid: str, overlay: Overlay, *, resume_after_error: bool) -> bool:
        self._begin_call("end_streaming", check_uuid(uuid))
        await self._serial.run(uuid, self._end_streaming(uuid, resume_after_error))
        return True

    async def fail_disk_read(self, uuid: str, reason: str = DISK_ERROR_REASON) -> None:
        """Pause the guest as if a request to its disk had failed. For simulation."""
        await self._serial.run(uuid, self._fail_disk_read(uuid, reason))

    async def _fail_disk_read(self, uuid: str, reason: str) -> None:
        record = self._require_record(uuid)
        await self._save(replace(record, state=DomainState.PAUSED, reason=reason))

    async def _end_streaming(self, uuid: str, resume_after_error: bool) -> None:
        record = self._require_record(uuid)
        files = VmFiles(Path(record.domain.directory), Path(record.domain.overlay.path))
        await asyncio.to_thread(streaming_disk.commit, files)
        await asyncio.to_thread((files.directory / SOCKET_NAME).unlink, missing_ok=True)
        local = replace(record.domain.overlay, is_streamed=False)
        record = replace(
            record,
            domain=replace(record.domain, overlay=local),
            booted=record.booted and replace(record.booted, overlay=local),
        )
        if resume_after_error and record.reason == DISK_ERROR_REASON:
            record = replace(record, state=DomainState.RUNNING, reason="")
        await self._save(record)
