"""Serves an image to this node's guests while the node is still fetching that image.

Each streaming VM has a `VmStream`, which keeps the image's transfer and the guest's NBD export
running, and resumes the guest after a failed read. A stream needs no quorum. It is separate from
the worker task that reconciles the VM, because that worker is idle during a migration.
`blixard.reconcile.vm.streaming` decides when streaming begins and ends.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.hypervisor.contract.backend import ACTIVE_STATES, Backend
from blixard.images.ports import ImageStream, StreamOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.boot_traces import BootTrace, RecordBootTrace
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.transfer import Transfer, TransferPhase
from blixard.model.vm import Power
from blixard.reconcile.images.progress import PROGRESS_SECONDS, describe_stall, describe_transfer
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

TICK_SECONDS = 0.5
"""How often a stream checks its export and its guest."""
STALL_SECONDS = 5.0
"""A transfer that has received nothing for this long is reported as not arriving."""
RETRY_SECONDS = {Code.UNAVAILABLE: 0.5}
"""The pause before a new transfer, keyed by the error code of the failed transfer.

The pause is short because the guest's reads of missing chunks fail while no transfer runs.
"""
OTHER_RETRY_SECONDS = 5.0
TRACE_SECONDS = 120.0
"""For how long a booting guest's reads are recorded. Their order is the boot trace."""
START_WAIT_SECONDS = 5.0
"""How long a start waits for the image's header before the worker reports the delay."""

_LOCAL_PHASES = {TransferPhase.COPYING, TransferPhase.VERIFYING, TransferPhase.DONE}


@dataclass(frozen=True, kw_only=True)
class StreamPorts:
    """The dependencies of `ImageStreams`. `on_resume` counts the resumes after a failed read."""

    node: str
    state: Callable[[], ClusterState]
    propose: Callable[[Body], Awaitable[Outcome]]
    backend: Backend
    images: ImageReplicas
    on_failure: Callable[[BaseException], None]
    on_resume: Callable[[], None] = lambda: None


class ImageStreams:
    """The streams of this node's VMs. `wake_vm` is called when a VM's worker has work to do."""

    def __init__(self, ports: StreamPorts) -> None:
        self.wake_vm: Callable[[str], None] = lambda uuid: None
        self._ports = ports
        self._streams: dict[str, VmStream] = {}

    def start(self) -> None:
        """Resume the streams that were running when the daemon stopped."""
        for vm in self._ports.state().vms_on(self._ports.node):
            if vm.report.streaming is True:
                self.ensure(vm)

    def ensure(self, vm: VmRecord) -> VmStream:
        """Return the stream of a VM, and start the stream if necessary.

        A stream ends automatically when its domain no longer streams.
        """
        self._streams = {uuid: known for uuid, known in self._streams.items() if known.is_running}
        if vm.uuid not in self._streams:
            self._streams[vm.uuid] = VmStream(self._ports, vm, lambda: self.wake_vm(vm.uuid))
        return self._streams[vm.uuid]

    async def close(self) -> None:
        """Stop all streams. A guest then pauses at its next read from the image."""
        await cancel_and_wait_all([stream.task for stream in self._streams.values()])


class VmStream:
    """Streams the image of one VM.

    `message` is the text for the VM's status, and `transfer` is the progress of the transfer.

    Once the image is complete, the VM's disk is switched from NBD to the local file. `switch_error`
    is why the last switch failed, and `switch_retry_at` is the monotonic time before which the
    switch is not tried again.
    """

    def __init__(self, ports: StreamPorts, vm: VmRecord, wake: Callable[[], None]) -> None:
        self.message = f"streaming image {vm.image}"
        self.transfer: Transfer | None = None
        self.switch_error = ""
        self.switch_retry_at = 0.0
        self._ports = ports
        self._vm = vm
        self._wake = wake
        self._export: ImageStream | None = None
        self._export_lock = asyncio.Lock()
        self._is_stored = self._is_stalled = self._is_tracing = False
        self._fetch_error = self._export_error = self._rejection = ""
        self._progress_at = self._message_at = time.monotonic()
        self._booted_at = 0.0
        self.task = spawn(self._run(), name=f"stream {vm.uuid}", on_failure=ports.on_failure)

    @property
    def is_running(self) -> bool:
        """Whether the stream has not ended."""
        return not self.task.done()

    async def prepare_boot(self) -> None:
        """Wait until QEMU can open the export, and start recording the guest's reads.

        :raises BlixardError: the errors of `check`.
        """
        await self.check(START_WAIT_SECONDS)
        self._is_tracing, self._booted_at = True, time.monotonic()

    async def check(self, seconds: float) -> None:
        """Wait until the image's header, and all ranges that QEMU failed to read, have arrived.

        :raises BlixardError: UNAVAILABLE after `seconds`; another code if the image is unusable.
        """
        try:
            await (await self._open_export()).check(seconds)
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            raise BlixardError(Code.UNAVAILABLE, self._describe(), retry_after=1.0) from error

    async def record_trace(self) -> None:
        """End the trace of the guest's boot, and store it if the image needs a boot trace."""
        if not self._is_tracing or self._export is None:
            return
        self._is_tracing = False
        sha256 = self._vm.image_sha256
        try:
            trace = BootTrace(sha256=sha256, runs=await self._export.boot_trace())
            if trace.improves_on(self._ports.state().boot_traces.get(sha256)):
                await self._ports.propose(RecordBootTrace(trace=trace))
        except BlixardError as error:  # ignored, because a later boot can record the trace
            _log.info("failed to record a boot trace", image=self._vm.image, error=str(error))

    async def _run(self) -> None:
        fetching = spawn(self._fetch(), name="stream fetch", on_failure=self._ports.on_failure)
        try:
            while await self._tick():
                self._update_message()
                await asyncio.sleep(TICK_SECONDS)
        finally:
            await cancel_and_wait(fetching)  # the transfer continues, as other VMs may need it
            await self._close_export()

    async def _tick(self) -> bool:
        """Keep the export served and the guest running. Return False once the stream is over."""
        vm, backend = self._ports.state().vms.get(self._vm.uuid), self._ports.backend
        if vm is None or vm.node != self._ports.node:
            return False
        try:
            observed = await backend.observe(vm.uuid)
            if observed is None or not observed.streaming:
                return False
            export = await self._open_export()
            await export.serve()
            self._export_error = ""
            # QEMU reconnects only when a read fails, so the first resume after a restart of the NBD
            # server may pause the guest again. The next tick then repeats the resume.
            if observed.has_disk_error and vm.power is not Power.PAUSED:
                await export.check(TICK_SECONDS)
                _log.info("resuming a guest after a failed read", vm=vm.name)
                await backend.resume(vm.uuid)
                self._ports.on_resume()
            is_booting = time.monotonic() - self._booted_at < TRACE_SECONDS
            if observed.state in ACTIVE_STATES and not is_booting:
                await self.record_trace()
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                self._export_error = error.message
        return True

    async def _fetch(self) -> None:
        """Fetch the image, and start again after every failure."""
        while not self._is_stored:
            try:
                async with self._ports.images.hold(
                    self._vm.image_sha256, on_progress=self._on_progress
                ):
                    self._is_stored = True
            except BlixardError as error:
                if error.message != self._fetch_error:
                    _log.warning("failed to stream an image", vm=self._vm.name, error=str(error))
                self._fetch_error, self.transfer = error.message, None
                if error.code is Code.INVALID_ARGUMENT:  # the complete file is not the image
                    self._rejection = error.message
                    await self._close_export()
                    return
                await asyncio.sleep(RETRY_SECONDS.get(error.code, OTHER_RETRY_SECONDS))
        self._update_message()

    async def _on_progress(self, transfer: Transfer) -> None:
        if transfer.wire_bytes > (self.transfer or transfer).wire_bytes:
            self._progress_at, self._fetch_error = time.monotonic(), ""
        self.transfer = transfer

    async def _open_export(self) -> ImageStream:
        async with self._export_lock:
            if self._rejection:
                raise BlixardError(Code.FAILED_PRECONDITION, self._describe())
            if self._export is None:
                order = _stream_order(self._ports.state(), self._vm)
                listener = await self._ports.backend.listen_for_image(self._vm.uuid)
                self._export = self._ports.images.stream(order, listener)
            return self._export

    async def _close_export(self) -> None:
        async with self._export_lock:
            export, self._export = self._export, None
            if export is not None:
                await export.close()

    def _update_message(self) -> None:
        """Update the status message, and wake the worker to report it or to switch the disk."""
        now, was_stalled = time.monotonic(), self._is_stalled
        if self.transfer is not None and self.transfer.phase in _LOCAL_PHASES:
            self._progress_at = now
        self._is_stalled = now - self._progress_at > STALL_SECONDS
        is_due = self._is_stalled is not was_stalled or now - self._message_at >= PROGRESS_SECONDS
        if self._is_stored or (is_due and self.message != self._describe()):
            self.message, self._message_at = self._describe(), now
            if now >= self.switch_retry_at:
                self._wake()

    def _describe(self) -> str:
        image = self._vm.image
        if self._rejection:
            return (
                f"the streamed data is not image {image} ({self._rejection}): delete the VM, and "
                "import the image again"
            )
        if self._export_error:
            return f"cannot serve image {image} to the guest: {self._export_error}"
        if self._is_stored:
            problem = f" (retrying: {self.switch_error})" if self.switch_error else ""
            return f"switching to the local replica of image {image}{problem}"
        if self._is_stalled:
            return describe_stall(image, self.transfer, self._fetch_error)
        if self.transfer is None:
            return f"streaming image {image}"
        return describe_transfer(image, self.transfer, "streaming")


def _stream_order(state: ClusterState, vm: VmRecord) -> StreamOrder:
    image = state.image_by_content(vm.image_sha256)
    if image is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no image with sha256 {vm.image_sha256}")
    trace = state.boot_traces.get(image.sha256)
    own_record = state.images.get(vm.image)
    return StreamOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        format=vm.image_format,
        boot_trace=() if trace is None else trace.runs,
        trusted_manifest=str(own_record.manifest or "") if own_record else "",
    )
