"""High availability (HA): a VM's settings, and the public views of leases and automatic failover.

A node holds a *lease* that it renews through the Raft log. A VM is *armed* while its node has
promised to fence the guest when the lease ends. Only an armed VM fails over after that.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

FIELDS = ("ha", "max_loss_seconds", "on_crash")
"""The fields of VmSpec that configure high availability. They require feature level 15."""
MAX_LOSS_SECONDS_MAX = 7 * 86_400
VOTERS_MIN = 3
"""With fewer voters, the loss of one host is also the loss of the quorum."""
SHUTDOWN_LEASES = 10
"""For how many lease durations armed guests may run after their host announces a shutdown."""
HOST_SHUTDOWN_SECONDS_MAX = 1500
"""The most time that guests can get to shut down: systemd cuts the power after 30 minutes."""


class HaMode(StrEnum):
    """What happens to a VM when its host fails."""

    NONE = "none"  # the VM stays down until its host returns or an operator fails it over
    RESTART = "restart"  # the VM starts on another node, from a replica or a shared pool


class OnCrash(StrEnum):
    """What happens to a VM when its guest crashes while its host keeps running."""

    STOP = "stop"
    RESTART = "restart"  # on the same node, with a growing delay


class LeaseState(StrEnum):
    """The state of a node's lease."""

    ACTIVE = "active"
    RELEASED = "released"  # the daemon disarmed its VMs and exited; the host is still up
    SHUT_DOWN = "shut_down"  # the host shut down cleanly; its VMs stay armed
    BANNED = "banned"  # renewals are refused, because the host's power is about to be cut
    EXPIRED = "expired"  # the host is fenced, so its armed VMs may fail over


class FencedBy(StrEnum):
    """The evidence that the armed guests of a node no longer run."""

    LEASE = "lease"  # the lease has ended, and then the timeout of the host's watchdog has passed
    BMC = "bmc"  # the host's BMC reported that the power is off


class HaState(StrEnum):
    """Whether a VM with high availability can fail over, or is failing over."""

    PROTECTED = "protected"  # the VM would fail over if its host failed now
    UNPROTECTED = "unprotected"  # the VM would not fail over, or its guest does not run yet
    FAILING_OVER = "failing_over"  # the VM is down, and will start on another node
    WAITING = "waiting"  # the VM is down until its host recovers or an operator acts


class VmHa(Value, frozen=True):
    """The public view of a VM's high availability.

    `target` is the node to which the VM would fail over, and `loss_seconds` is the lag of the
    replica there. `starts` is false if the guest would stay off after the failover. `message` says
    why the VM is unprotected or waiting.

    `failover_seconds` is the expected time from a failure of the host until the guest starts. If
    that time includes reading the whole replica or waiting for locks, `delay_reason` says why.
    While the VM's host is missing, `wait_seconds` is the time that is left until the failover.
    """

    name: str = ""
    node: str = ""
    state: HaState = HaState.UNPROTECTED
    armed: bool = False
    target: str = ""
    starts: bool = False
    loss_seconds: int = 0
    max_loss_seconds: int = 0
    message: str = ""
    failover_seconds: int = 0
    delay_reason: str = ""
    wait_seconds: int = 0


class NodeHa(Value, frozen=True):
    """The public view of a node's lease and fencing.

    `lease` is None if the node has never had a lease. A node renews its lease only while it has
    armed VMs. If the node cannot be fenced, `message` says why. `is_awaited` means that the host
    gets extra time to return, after its shutdown or an outage of the cluster.
    """

    name: str = ""
    lease: LeaseState | None = None
    renewed_at_ms: int = 0
    lease_seconds: int = 0
    watchdog_seconds: int = 0
    armed_vms: int = 0
    message: str = ""
    is_awaited: bool = False


class HostLoss(Value, frozen=True):
    """What would happen if the host of `node` failed now.

    `survives` means that the cluster keeps its quorum, and that all `vms` fail over.
    `vms_without_ha` names the running VMs that would stay down until the host returns.
    """

    node: str = ""
    survives: bool = False
    keeps_quorum: bool = False
    vms: tuple[VmHa, ...] = ()
    vms_without_ha: tuple[str, ...] = ()
