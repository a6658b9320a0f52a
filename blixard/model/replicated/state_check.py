"""The command and the values with which nodes compare their copies of the state."""

from __future__ import annotations

from blixard.model.base import Value

DIGESTS_KEPT = 2
"""A node also reports its previous digest, because other nodes may not have the newest yet."""


class CheckState(Value, frozen=True, tag="check_state"):
    """Marks the log index at which every node hashes its state. No record changes.

    The fields are set if `resync_node` is about to replace its state with the state of
    `resync_source`. The audit log records such a command.
    """

    resync_node: str = ""
    resync_source: str = ""


class StateDigest(Value, frozen=True):
    """The hash of each table of a node's state, after the log entry at `index`."""

    index: int = 0
    tables: dict[str, str] = {}
