"""Standby copies: a VM's disks as they were at a checkpoint, kept on other nodes."""

from __future__ import annotations

from blixard.model.base import Value

PROTECT_LEVEL = 12
"""The command level from which VMs have standby copies on other nodes."""


class StandbyRecord(Value, frozen=True):
    """The standby copy of a VM on one node, its holder, as the VM's own node last said.

    The holder may have a newer one already, and never has an older one. `checkpoint` is '' until
    one is whole; `size_bytes` is then what it is expected to take.

    :param epoch: that of the permit under which the checkpoint was taken.
    :param volumes: the UUIDs of those that are in it, sorted.
    :param at_rest: where the guest was off at the checkpoint, the VM's `rest` then; else ''.
    :param error: why the last attempt to renew it failed; '' where it did not.
    """

    node: str
    checkpoint: str = ""
    taken_at_ms: int = 0
    epoch: int = 0
    size_bytes: int = 0
    volumes: tuple[str, ...] = ()
    at_rest: str = ""
    error: str = ""

    @property
    def is_whole(self) -> bool:
        """Whether the VM could be started from it."""
        return bool(self.checkpoint)


class ReportStandbys(Value, frozen=True, tag="report_standbys"):
    """A VM's node says, under the permit of `epoch`, which nodes keep copies and how far each is.

    A holder that is left out removes its copy.
    """

    uuid: str
    epoch: int
    standbys: tuple[StandbyRecord, ...]


class LoseStandby(Value, frozen=True, tag="lose_standby"):
    """A holder says that it does not have the copy at `checkpoint` which the state says it has."""

    uuid: str
    node: str
    checkpoint: str
    error: str
