"""High availability (HA): a VM's settings, and the public views of leases and automatic failover.

A node holds a *lease* that it renews through the log. A VM is *armed* while its node has promised
to fence the guest when the lease ends. Only an armed VM fails over automatically.
"""

from __future__ import annotations

from enum import StrEnum

FIELDS = ("ha", "max_loss_seconds", "on_crash")
"""The fields of VmSpec that need feature level 15."""
MAX_LOSS_SECONDS_MAX = 7 * 86_400
VOTERS_MIN = 3
"""With fewer voters, the loss of one host is also the loss of the quorum."""


class HaMode(StrEnum):
    """What happens to a VM when its host fails."""

    NONE = "none"  # the VM stays down until its host returns or an operator fails it over
    RESTART = "restart"  # the VM starts from a replica on another node


class OnCrash(StrEnum):
    """What happens to a VM when its guest crashes while its host keeps running."""

    STOP = "stop"
    RESTART = "restart"  # on the same node, with a growing delay


class LeaseState(StrEnum):
    """The state of a node's lease."""

    ACTIVE = "active"
    RELEASED = "released"  # the daemon stopped on a running host, and disarmed all its VMs
    SHUT_DOWN = "shut_down"  # the host shut down in order; its VMs stay armed
    BANNED = "banned"  # renewals are refused, because the host's power is about to be cut
    EXPIRED = "expired"  # the host is fenced, so its armed VMs may fail over


class FencedBy(StrEnum):
    """The evidence that the armed guests of a node no longer run."""

    LEASE = "lease"  # the lease and the watchdog's timeout have passed
    BMC = "bmc"  # the host's BMC reported that the power is off
