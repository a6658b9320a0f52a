"""Defines the interfaces between a consensus engine and the rest of Blixard.

Services propose commands and read the state. The state machine applies committed commands. Neither
the services nor the state machine depend on the engine in use or on the number of nodes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any, Protocol

from blixard.aiokit.watermark import WatchedValues
from blixard.model.errors import BlixardError, Code


class OutcomeUnknown(BlixardError):
    """An UNAVAILABLE error for a command that may be in the log already or may still reach it.

    Propose the same bytes again only if the command is idempotent. A command with a request ID is
    idempotent: `apply` returns the result that it recorded the first time.
    """

    def __init__(self, message: str) -> None:
        super().__init__(Code.UNAVAILABLE, message)


class StateMachine(Protocol):
    """The replicated state. An engine applies entries one at a time, in log order."""

    def apply(self, index: int, payload: bytes) -> object:
        """Apply the entry at ``index`` and return the result for its proposer.

        Must be deterministic and must not use I/O or a clock. If a command cannot be executed,
        return the error as the result. Raising an exception is a bug and halts the node.
        """

    def snapshot(self) -> Iterable[bytes]:
        """Capture the current state and return its encoding as an iterable of chunks.

        The call must be fast because it runs between two entries. Another thread consumes the
        chunks while `apply` continues. Each chunk must be small because encoding holds the GIL.
        """

    def decode(self, data: bytes) -> Any:
        """Decode the output of `snapshot` into the value that `restore` accepts.

        Runs in another thread and must not modify the state. The call may be slow but must let
        other threads run. Raises ValueError if the data cannot be decoded.
        """

    def restore(self, state: Any, index: int) -> None:
        """Replace the state with ``state``, which includes the entry at ``index``. Must be fast."""


class Consensus(Protocol):
    """An ordered, durable log of commands that are applied to a state machine."""

    async def start(self) -> None:
        """Recover the state and start serving.

        Raises FAILED_PRECONDITION if the data directory is in use or unusable, INTERNAL if it is
        corrupt, and UNAVAILABLE if the disk is full.
        """

    async def stop(self) -> None:
        """Reject new proposals, finish the accepted proposals and release the data directory."""

    async def propose(self, payload: bytes) -> object:
        """Commit ``payload`` to the log and return the result of `StateMachine.apply`.

        Returns only after the entry is durable and has been applied on this node. Cancelling the
        caller does not withdraw the entry.

        Raises UNAVAILABLE if there is no leader for some time, or if the engine is stopping,
        overloaded or out of disk space. The command is then not in the log and never will be, so a
        retry is safe.

        Raises `OutcomeUnknown` (also UNAVAILABLE) if the command may have been committed: the
        connection to the leader broke, quorum was lost, or this node caught up from a snapshot and
        so skipped the command's entry.

        Raises INVALID_ARGUMENT if the payload is empty or too large, and INTERNAL if the node
        halts, in which case the outcome is unknown.
        """

    async def read_index(self) -> int:
        """Wait until all writes acknowledged before this call are applied. Return the read index.

        A subsequent read of the state is linearizable. Raises UNAVAILABLE if the engine is not
        serving or if there is no leader for some time.
        """

    @property
    def applied_index(self) -> int:
        """Index of the last applied entry; 0 before the first."""

    async def wait_applied(self, index: int) -> None:
        """Wait until ``index`` is applied. Raises UNAVAILABLE if the engine stops first."""

    def watch(self, watched: WatchedValues | None = None) -> AsyncIterator[int]:
        """Yield the applied index now and after each increase, until the engine stops.

        Level-triggered: a slow consumer sees only the latest index. `watched` is a function that
        returns the parts of the state that the consumer needs. With `watched`, only an entry that
        changes those parts wakes the consumer.
        """

    async def snapshot(self) -> None:
        """Write a durable snapshot of the applied state and compact the log up to it.

        Raises UNAVAILABLE if the engine is not serving or the disk is full.
        """

    def members(self) -> tuple[str, ...]:
        """Return the sorted names of the members."""
