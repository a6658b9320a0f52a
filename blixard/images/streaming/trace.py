"""Records the order in which a guest first reads the chunks of its image. No I/O."""

from __future__ import annotations

from blixard.images.formats.manifest import CHUNK_BYTES
from blixard.model.replicated.boot_traces import CHUNKS_MAX, RUNS_MAX, ChunkRuns


class TraceRecorder:
    """Builds a boot trace: the chunks that a guest reads, in order.

    Reads are ignored once the trace has reached its size limits. Not thread-safe.
    """

    def __init__(self) -> None:
        self._seen: set[int] = set()
        self._runs: list[tuple[int, int]] = []

    @property
    def runs(self) -> ChunkRuns:
        """The trace so far."""
        return tuple(self._runs)

    def record(self, offset: int, length: int) -> None:
        """Record a read of a byte range."""
        for chunk in range(offset // CHUNK_BYTES, (offset + length - 1) // CHUNK_BYTES + 1):
            if len(self._seen) >= CHUNKS_MAX or len(self._runs) >= RUNS_MAX:
                return
            if chunk in self._seen:
                continue
            self._seen.add(chunk)
            if self._runs and sum(self._runs[-1]) == chunk:
                self._runs[-1] = (self._runs[-1][0], self._runs[-1][1] + 1)
            else:
                self._runs.append((chunk, 1))
