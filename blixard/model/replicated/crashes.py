"""The record and command for restarting a crashed guest on its node."""

from __future__ import annotations

from blixard.model.base import Value


class CrashRecord(Value, frozen=True):
    """The newest crash of a VM whose `on_crash` is RESTART.

    :param power_generation: the power request that crashed or, after the restart, the restart's
        own request. Any newer power request replaces the restart.
    :param at_ms: the time of the crash or, after the restart, the time of the restart.
    :param streak: the crashes in a row, which determine the delay.
    :param restarts: all restarts after a crash.
    :param restarted: whether the restart has been requested.
    """

    power_generation: int
    at_ms: int
    streak: int = 1
    restarts: int = 0
    restarted: bool = False


class RestartCrashedVm(Value, frozen=True, tag="restart_crashed_vm"):
    """Restarts a VM whose guest has crashed. Proposed by the VM's node.

    `power_generation` identifies the power request that started the crashed guest.
    """

    uuid: str
    power_generation: int
