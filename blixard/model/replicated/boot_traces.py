"""Defines boot traces: the order in which a booting guest reads the chunks of its image."""

from __future__ import annotations

from blixard.model.base import Value

RUNS_MAX = 2048
"""The maximum number of runs in a trace, which keeps a trace below about 16 KiB in the state."""
CHUNKS_MAX = 8192
"""The maximum number of chunks in a trace. With chunks of 64 KiB, this is 512 MiB."""

ChunkRuns = tuple[tuple[int, int], ...]
"""Runs of consecutive chunks, each as its first chunk and its number of chunks."""


class BootTrace(Value, frozen=True):
    """The chunks of the image `sha256` that a guest read, in the order of their first read.

    A trace only determines the order in which chunks are fetched. A wrong trace can slow a boot
    down, but cannot change any data.
    """

    sha256: str
    runs: ChunkRuns

    @property
    def chunk_count(self) -> int:
        """The number of chunks in the trace."""
        return sum(count for _, count in self.runs)

    def improves_on(self, recorded: BootTrace | None) -> bool:
        """Return whether this trace should replace the recorded trace.

        A node stops recording once it has fetched the whole image. On a fast link that happens
        early in the boot, and the trace is short. A much longer trace therefore replaces a short
        one. A trace of similar length does not, which avoids a log entry for every boot.
        """
        return self.chunk_count >= (1 if recorded is None else 2 * recorded.chunk_count)


class RecordBootTrace(Value, frozen=True, tag="record_boot_trace"):
    """Records an image's boot trace. Proposed by the node on which the guest booted."""

    trace: BootTrace
