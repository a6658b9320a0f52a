"""The record and command for restarting a crashed guest on its node.

A power request asks for a change of a VM's power state, such as a start or a stop. The
`power_generation` is the sequence number of such a request.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value


class CrashRecord(Value, frozen=True):
    """The newest crash of a VM whose `on_crash` is RESTART.

    :param power_generation: the power request that started the crashed guest. Once `restarted` is
        true, the field identifies the restart's power request instead. A newer power request
        cancels a pending restart.
    :param at_ms: the time of the crash or, after the restart, the time of the restart.
    :param streak: the number of consecutive crashes, which determines the delay of the restart.
    :param restarts: the total number of restarts after crashes.
    :param restarted: whether the restart has been requested.
    :param fenced: the guest has not crashed, but the guard has killed it. That adds to neither
        `streak` nor `restarts`, and the restart has no delay.
    """

    power_generation: int
    at_ms: int
    streak: int = 1
    restarts: int = 0
    restarted: bool = False
    fenced: bool | UnsetType = UNSET


class RestartCrashedVm(Value, frozen=True, tag="restart_crashed_vm"):
    """Restarts a VM whose guest has crashed. Proposed by the VM's node.

    `power_generation` identifies the power request that started the crashed guest.
    """

    uuid: str
    power_generation: int
