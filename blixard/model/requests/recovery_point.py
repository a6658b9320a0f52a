"""The request and the reply for a VM's recovery points."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.recovery_point import RecoveryPoint


class ListRecoveryPointsRequest(Value, frozen=True):
    """`name` is an existing VM, or a VM of which only backups remain.

    `node` searches its stores and buckets, for at most `timeout_seconds` (0 means 5 s).
    """

    name: str = ""
    node: str = ""
    timeout_seconds: int = 0


class ListRecoveryPointsReply(Value, frozen=True):
    """The recovery points, best first.

    The list may lack backups from `unread_stores`, which failed, and from `slow_stores`, which did
    not answer completely in time. `warnings` gives the reasons.

    During the pause after a state restore, `successor_uuid` identifies another VM that has been
    backed up under this VM's name since the state backup. `survivor` says how to get back a lost
    disk that a node has seen elsewhere, and that may be newer than all `points`.
    """

    points: tuple[RecoveryPoint, ...] = ()
    warnings: tuple[str, ...] = ()
    unread_stores: tuple[str, ...] = ()
    slow_stores: tuple[str, ...] = ()
    successor_uuid: str = ""
    survivor: str = ""
