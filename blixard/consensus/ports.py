"""What the rest of Blixard sees of consensus, whichever engine is behind it.

The services above propose commands and read the state; the state machine below them applies
what was agreed. Neither can tell one node from a cluster.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any, Protocol

from blixard.aiokit.watermark import Minded
from blixard.model.errors import BlixardError, Code


class OutcomeUnknown(BlixardError):
    """UNAVAILABLE, and the command may be in the log all the same, or come there yet.

    Propose the same bytes again only where twice comes to the same as once: a command with a
    request id is answered by `apply` with the result that it recorded the first time.
    """

    def __init__(self, message: str) -> None:
        super().__init__(Code.UNAVAILABLE, message)


class StateMachine(Protocol):
    """The replicated state. An engine calls it from one place at a time, in log order."""

    def apply(self, index: int, payload: bytes) -> object:
        """Apply the entry at ``index`` and return the result for its proposer.

        Deterministic, without IO or clock. A command that cannot be carried out is an error
        *value*; raising is a defect, and halts the node.
        """
        ...

    def snapshot(self) -> Iterable[bytes]:
        """Keep hold of the state as it is now, and give it encoded, in pieces.

        The call is quick, for it is made between two entries. The pieces are asked for in another
        thread while `apply` goes on. Each is small: whoever encodes holds up everybody else.
        """
        ...

    def decode(self, data: bytes) -> Any:
        """What `restore` takes, out of what `snapshot` gave.

        Changes nothing, for it is called in another thread. It may take long, and must let the
        others work meanwhile. Raises ValueError for data it cannot read.
        """
        ...

    def restore(self, state: Any, index: int) -> None:
        """Replace the state by that after the entry at ``index``. Quick."""
        ...


class Consensus(Protocol):
    """An ordered, durable log of commands and the state machine that follows it."""

    async def start(self) -> None:
        """Recover the state and begin to serve.

        Raises FAILED_PRECONDITION when the data directory is in use or cannot be used,
        INTERNAL when it is damaged, UNAVAILABLE when it has no space.
        """
        ...

    async def stop(self) -> None:
        """Refuse new proposals, finish the accepted ones, and let the data directory go."""
        ...

    async def propose(self, payload: bytes) -> object:
        """Agree on ``payload`` and return what `StateMachine.apply` made of it.

        Returns only after the entry is durable and applied here. Cancelling the caller does not
        take the entry back.

        Raises UNAVAILABLE when there is no leader for a while, when the engine is stopping,
        overloaded or out of disk space: the command is then not in the log, never will be, and a
        retry is safe. Raises `OutcomeUnknown`, which is UNAVAILABLE too, where that cannot be said:
        the way to the leader broke, a majority was lost, or the state came by a snapshot. Raises
        INVALID_ARGUMENT for a payload that is empty or too large, INTERNAL when the node halts (the
        outcome is then unknown).
        """
        ...

    async def read_index(self) -> int:
        """Wait until everything acknowledged before this call is applied; returns that index.

        A read of the state afterwards is linearizable. Raises UNAVAILABLE when not serving, or
        when there is no leader for a while.
        """
        ...

    @property
    def applied_index(self) -> int:
        """Index of the last applied entry; 0 before the first."""
        ...

    async def wait_applied(self, index: int) -> None:
        """Wait until ``index`` is applied. Raises UNAVAILABLE when the engine stops before."""
        ...

    def watch(self, minded: Minded | None = None) -> AsyncIterator[int]:
        """The applied index now, then whenever it has grown, until the engine stops.

        Level-triggered: a slow consumer sees only the newest. With `minded`, a consumer is not
        woken by entries that leave that as it was.
        """
        ...

    async def snapshot(self) -> None:
        """Make a snapshot of the applied state durable, and trim the log it replaces.

        Raises UNAVAILABLE when the engine is not serving or the disk is full.
        """
        ...

    def members(self) -> tuple[str, ...]:
        """The names of the members, sorted."""
        ...
