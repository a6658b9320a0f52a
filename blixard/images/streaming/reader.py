"""Reads an image for one guest, first from the running transfer and later from the stored file."""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from contextlib import suppress

from blixard.images.formats.detect import HEADER_BYTES, probe
from blixard.images.ports import FetchOrder, StreamOrder
from blixard.images.streaming.trace import TraceRecorder
from blixard.images.swarm.engine import Swarm
from blixard.images.swarm.on_demand import OnDemand
from blixard.images.swarm.shared import SharedImage
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.boot_traces import ChunkRuns

READ_SECONDS = 10.0
"""How long a read waits for its data. The read then fails, which pauses the guest.

The limit is below 30 s for two reasons. After 30 s, guests reset their disk controller, and libvirt
gives up on a QEMU that is blocked in a read.
"""
POLL_SECONDS = 0.05
"""How often a waiting read checks whether a transfer of the image has started."""
FAILED_READS_MAX = 64


class StreamReader:
    """Implements `blixard.images.streaming.nbd_server.Export`. Blocking and thread-safe.

    The reader looks up the image's current transfer for each read, because the daemon replaces a
    failed transfer with a new transfer.
    """

    def __init__(self, swarm: Swarm, order: StreamOrder) -> None:
        self.size_bytes = order.size_bytes
        self._swarm = swarm
        self._order = order
        self._lock = threading.Lock()
        self._recorder = TraceRecorder()
        self._on_demand: OnDemand | None = None
        self._stored: SharedImage | None = None
        self._failed_reads: deque[tuple[int, int]] = deque(maxlen=FAILED_READS_MAX)
        self._is_header_valid = False
        self._closed = False

    def read_if_present(self, offset: int, length: int) -> bytes | None:
        """Return a range, or None if it has not arrived. A missing range is requested."""
        with self._lock:
            self._recorder.record(offset, length)
        return self._try_read(offset, length, 0.0) if self._is_header_valid else None

    def read(self, offset: int, length: int) -> bytes:
        """Return a range, waiting at most `READ_SECONDS` for it.

        :raises BlixardError: UNAVAILABLE after that time; INVALID_ARGUMENT for a bad header.
        :raises OSError: on a disk error.
        """
        deadline = time.monotonic() + READ_SECONDS
        try:
            self._check_header(deadline)
            return self._wait_for(offset, length, deadline)
        except BlixardError:
            with self._lock:
                self._failed_reads.append((offset, length))
            raise

    def check(self, seconds: float) -> None:
        """Wait until the header and all data that the guest failed to read have arrived.

        A guest that starts or resumes after this call does not fail on the same reads again.

        :raises BlixardError: as `read`, but after `seconds`.
        :raises OSError: on a disk error.
        """
        deadline = time.monotonic() + seconds
        self._check_header(deadline)
        with self._lock:
            failed = tuple(self._failed_reads)
        for offset, length in failed:
            self._wait_for(offset, length, deadline)
            with self._lock, suppress(ValueError):
                self._failed_reads.remove((offset, length))

    def boot_trace(self) -> ChunkRuns:
        """Return the chunks that the guest has read so far, in the order of their first read."""
        with self._lock:
            return self._recorder.runs

    def close(self) -> None:
        """Fail the waiting reads, and release the stored file."""
        with self._lock:
            self._closed = True
            stored, self._stored = self._stored, None
        if stored is not None:
            stored.release()

    def _check_header(self, deadline: float) -> None:
        """Validate the header before QEMU parses it, as the store does before it adds a file.

        A qcow2 header could otherwise make QEMU open another file on this host.
        """
        if not self._is_header_valid:
            header = self._wait_for(0, min(HEADER_BYTES, self.size_bytes), deadline)
            probe(header, self.size_bytes, declared=self._order.format.value)
            self._is_header_valid = True

    def _wait_for(self, offset: int, length: int, deadline: float) -> bytes:
        while not self._closed:
            remaining = max(0.0, deadline - time.monotonic())
            if (data := self._try_read(offset, length, remaining)) is not None:
                return data
            if not remaining:
                break
            time.sleep(POLL_SECONDS)
        raise BlixardError(Code.UNAVAILABLE, "the requested part of the image has not arrived")

    def _try_read(self, offset: int, length: int, seconds: float) -> bytes | None:
        """Read from the transfer, or from the stored file if no transfer is running."""
        if self._stored is None and (fetch := self._swarm.find_fetch(self._order.sha256)):
            if not self._trusts(fetch.order) or (on_demand := fetch.on_demand()) is None:
                return None
            if on_demand is not self._on_demand:
                self._on_demand = on_demand
                on_demand.prefetch(self._order.boot_trace)
            return on_demand.read(offset, length, seconds)
        if (stored := self._acquire_stored()) is None:
            return None
        try:
            data = os.pread(stored.fileno(), length, offset)
        finally:
            stored.release()
        if len(data) < length:
            raise OSError(f"image {self._order.sha256} was truncated")
        return data

    def _trusts(self, fetch: FetchOrder) -> bool:
        """Return whether the transfer's chunks may be served before the complete file is hashed.

        Chunks are verified only against the manifest (the list of chunk hashes), so the manifest
        must be trustworthy. The transfer's manifest could be forged: any node can register a second
        image in the cluster state with the same SHA-256 and a different manifest. A manifest is
        therefore trusted only if two nodes have verified it against the image's SHA-256, or if the
        daemon has named it in `trusted_manifest`.
        """
        digest = fetch.manifest_digest
        return bool(digest) and (fetch.is_confirmed or digest == self._order.trusted_manifest)

    def _acquire_stored(self) -> SharedImage | None:
        """Return the stored image, or None if it is not stored.

        The caller must release the image.
        """
        with self._lock:
            if self._stored is None and not self._closed:
                # If the image is absent or damaged, a new transfer will begin.
                with suppress(BlixardError):
                    self._stored = self._swarm.acquire_stored(self._order.sha256)
            return self._stored if self._stored is not None and self._stored.acquire() else None
