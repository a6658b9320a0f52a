"""Defines the errors of the Raft core. Each error needs a specific reaction from the caller."""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code


class ProposalDropped(BlixardError):
    """The proposal or read request was dropped and will never take effect. A retry is safe."""

    def __init__(self, message: str, code: Code = Code.UNAVAILABLE) -> None:
        super().__init__(code, message)


class UnknownPeer(BlixardError):
    """A response came from a node that is not in the configuration. Drop the message."""

    def __init__(self, node: int) -> None:
        super().__init__(
            Code.NOT_FOUND,
            f"received a response from node {node}, which is not in the configuration",
            field="message.sender",
        )


class InvalidMessage(BlixardError):
    """A message that a correct node never sends. Drop it and treat the sender as faulty."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(Code.INVALID_ARGUMENT, message, field=field)


class LogLost(BlixardError):
    """This node no longer has entries that it acknowledged: its storage was lost or replaced.

    The node must stop for good, and its member must be replaced. Only the current leader knows what
    the node has acknowledged, so the caller must remember the error across restarts.
    """

    def __init__(self, commit: int, last_index: int) -> None:
        super().__init__(
            Code.INTERNAL,
            f"this node acknowledged entries up to {commit}, which are committed, but its log "
            f"ends at {last_index}: its storage was lost or rolled back; replace the member",
        )


class ConfChangeRejected(BlixardError):
    """A change is invalid for the current configuration.

    If `RawNode.apply_conf_change` rejects a committed change on one member, it rejects that change
    on every member. The configuration stays unchanged.
    """

    def __init__(self, message: str) -> None:
        super().__init__(Code.FAILED_PRECONDITION, message)


class Compacted(Exception):
    """The requested entry is no longer in the `LogStorage` because a snapshot replaced it."""


class Unavailable(Exception):
    """The requested entry is not yet in the `LogStorage`."""


class SnapshotUnavailable(Exception):
    """The `LogStorage` has no snapshot available. The core retries at the next heartbeat."""
