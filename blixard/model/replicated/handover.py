"""The records and commands with which a reachable node gives up a VM that it cannot run.

In a *handover*, the node's guard kills the guest, and the node confirms that the process has
exited. The confirmation fences this one VM, which can then fail over while its host keeps running.
"""

from __future__ import annotations

from blixard.model.base import Value


class HandoverRecord(Value, frozen=True):
    """A handover in progress. The VM's node must not run the guest while the record is current.

    :param id: the VM's revision when the handover began.
    :param epoch: the epoch of the run permit to which the record applies.
    :param age_ms: `ClusterState.age_ms` when the handover began.
    :param stopped_at_ms: since when the guest has written nothing; 0 while it may still write.
    :param is_automatic: false if an operator has requested the failover.
    :param is_fenced: whether the node has confirmed that the guest's process has exited.
    """

    id: int
    epoch: int
    reason: str
    age_ms: int
    stopped_at_ms: int
    is_automatic: bool
    is_fenced: bool = False


class FailoverAttempt(Value, frozen=True):
    """An automatic failover whose guest has not started yet.

    :param epoch: the epoch of the run permit to which the record applies.
    :param failed_at_ms: the time of the original failure, from which a replica's lag is measured.
    :param failed_nodes: the nodes that have already failed to start the guest.
    """

    epoch: int
    failed_at_ms: int
    failed_nodes: tuple[str, ...] = ()


class BeginHandover(Value, frozen=True, tag="begin_handover"):
    """Tells a VM's node to end the guest.

    `expect_since_ms` is `VmRecord.since_ms`, so that a delayed command cannot end a guest that has
    resumed meanwhile. `HandoverRecord` describes the other fields.
    """

    uuid: str
    expect_revision: int
    expect_since_ms: int
    reason: str
    is_automatic: bool
    stopped_at_ms: int = 0


class ConfirmHandover(Value, frozen=True, tag="confirm_handover"):
    """Reports that the guest's process has exited, and cannot start. Proposed by the VM's node."""

    uuid: str
    id: int


class CancelHandover(Value, frozen=True, tag="cancel_handover"):
    """Ends a handover without a failover, and lets the VM's node start the guest again."""

    uuid: str
    id: int
