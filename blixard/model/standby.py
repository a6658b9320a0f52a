"""Standby copies: a VM's disks as they were at a checkpoint, kept on other nodes."""

from __future__ import annotations

from blixard.model.base import Value

PROTECT_LEVEL = 12
"""The command level from which VMs have standby copies on other nodes."""
COPIES_MAX = 3
EVERY_SECONDS = 60
EVERY_SECONDS_MAX = 86_400
FULL = "its disk is full"
"""How the error of a copy begins whose holder has no room for it."""
DAMAGED = "the copy is damaged"
"""How the error of a replica begins that failed verification. Version 0.10.0 says the same."""


class Protect(Value, frozen=True):
    """How many other nodes keep a copy of a VM, and how often it is renewed; 0: each minute."""

    copies: int = 0
    every_seconds: int = 0

    def complete(self) -> Protect:
        """The one form of all that mean the same."""
        every = self.every_seconds or EVERY_SECONDS
        return Protect(copies=self.copies, every_seconds=every) if self.copies else Protect()


class Standby(Value, frozen=True):
    """One copy as callers see it. `taken_at_ms` is 0 until it is whole.

    `age_seconds` is how much of the guest's work it may lack: 0 where that has been off since.
    `late`: it is not whole, its node does not answer, or it is much older than the interval.
    `message` says what is in the way.
    `damaged`: it failed verification, and cannot be used until it is rebuilt.
    """

    node: str = ""
    taken_at_ms: int = 0
    age_seconds: int = 0
    size_bytes: int = 0
    late: bool = False
    message: str = ""
    damaged: bool = False


class Protection(Value, frozen=True):
    """A VM's copies. `taken_at_ms` and `age_seconds` are those of the newest whole one.

    `late`: fewer copies are in time than it is to have.
    """

    copies: tuple[Standby, ...] = ()
    taken_at_ms: int = 0
    age_seconds: int = 0
    late: bool = False
    message: str = ""


class StandbyRecord(Value, frozen=True):
    """The standby copy of a VM on one node, its holder, as the VM's own node last said.

    The holder may have a newer one already, and never has an older one. `checkpoint` is '' until
    one is whole; `size_bytes` is then what it is expected to take.

    :param epoch: that of the permit under which the checkpoint was taken.
    :param volumes: the UUIDs of those that are in it, sorted.
    :param at_rest: where the guest was off at the checkpoint, the VM's `rest` then; else ''.
    :param error: why the last attempt to renew it failed, or what went wrong with its freeze.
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

    @property
    def is_damaged(self) -> bool:
        """Whether it failed verification and was not rebuilt since."""
        return not self.is_whole and self.error.startswith(DAMAGED)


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
