"""The records and commands for node leases, and for arming VMs for automatic failover.

Each node renews its lease through the Raft log. An *armed* VM is a VM that its node will fence if
the node's lease expires. Only an armed VM fails over automatically.

The guard is the service that freezes or kills a node's guests when the node's lease expires. The
guard acts only on the guests that the node has put on the guard's list.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.ha import FencedBy, LeaseState


class OutageWait(Value, frozen=True):
    """The leader's wait for a node that has not returned since an outage of the cluster.

    :param since_ms: when the wait began, on the wall clock. Only views use this time.
    :param wait_ms: the leader's ``ha.cold_start_wait_seconds``.
    :param measurement: identifies the leader's measurement of the wait. Another leader, or another
        outage, has another measurement.
    :param without_boot: the other hosts have not booted, so `wait_ms` does not apply.
    """

    since_ms: int
    wait_ms: int
    measurement: int
    without_boot: bool | UnsetType = UNSET


class HostFailure(Value, frozen=True):
    """One unplanned absence of a host.

    :param renewal: the node's last renewal before the failure.
    :param at_ms: when the failure was recorded, on the wall clock.
    :param age_ms: the same time on the cluster's monotonic clock.
    :param is_crash: whether the host had booted when it returned.
    """

    renewal: int
    at_ms: int
    age_ms: int
    is_crash: bool = False


class LeaseRecord(Value, frozen=True):
    """A node's lease, and the node's ability to fence itself.

    :param renewal: a counter that increases with each renewal, and with each `ArmVms` or
        `ReleaseLease`. `ExpireLease` carries the value that the leader saw, and is refused if the
        counter has increased since.
    :param renewed_at_ms: the node's own clock at its last renewal. When the node fails, the
        replication lag is computed from this time and the replicas' timestamps. Both come from the
        same clock, so clock skew does not distort the lag.
    :param guard: whether the node's guard service runs.
    :param watchdog_ms: the time until the watchdog resets the host; 0 if there is no watchdog.
    :param turn: counts the node's `DisarmVms` and `ReleaseLease` commands, so that a delayed
        `ArmVms` can be refused.
    :param fenced_by: the evidence for the expiry; meaningful only if `has_expired`.
    :param outage: set while the node has not returned since an outage of the cluster.
    :param wait_ended: whether an operator has ended the wait for the missing host.
    :param expired_age_ms: when the lease expired, on the cluster's monotonic clock.
    :param boot: the boot ID of the host at its last renewal.
    :param booted_voters: the voters whose hosts have booted since this node's last sign of life.
    :param failures: the host's failures since its last quiet period, oldest first.
    """

    node: str
    renewal: int = 0
    state: LeaseState = LeaseState.ACTIVE
    renewed_at_ms: int = 0
    lease_ms: int = 0
    guard: bool = False
    watchdog_ms: int = 0
    turn: int = 0
    fenced_by: FencedBy = FencedBy.LEASE
    outage: OutageWait | UnsetType = UNSET
    wait_ended: bool | UnsetType = UNSET
    expired_age_ms: int | UnsetType = UNSET
    boot: str | UnsetType = UNSET
    booted_voters: tuple[str, ...] | UnsetType = UNSET
    failures: tuple[HostFailure, ...] | UnsetType = UNSET

    # Do not add a field. A 16th field would lengthen the MessagePack header of older records.

    @property
    def has_open_failure(self) -> bool:
        """Whether the node has given no sign of life since the newest failure of its host."""
        return self.failures is not UNSET and self.failures[-1].renewal == self.renewal

    @property
    def has_expired(self) -> bool:
        """Whether the lease has expired. A ban that follows the expiry does not undo it."""
        was_banned_later = self.state is LeaseState.BANNED and self.expired_age_ms is not UNSET
        return self.state is LeaseState.EXPIRED or was_banned_later

    @property
    def is_confirmed_off(self) -> bool:
        """Whether the host's BMC has reported "off" since the node's last sign of life."""
        return self.state is LeaseState.EXPIRED and self.fenced_by is FencedBy.BMC

    @property
    def fences_itself(self) -> bool:
        """Whether the node's armed guests are sure to stop if its lease is not renewed.

        The guests then stop within `fenced_after_ms` of the last renewal.
        """
        return self.guard and self.watchdog_ms > 0

    @property
    def fenced_after_ms(self) -> int:
        """The time from a renewal until the guard has frozen the guests or the host has reset."""
        return self.lease_ms + self.watchdog_ms


class RenewLease(Value, frozen=True, tag="renew_lease"):
    """Renews a node's lease, and cancels an expiry. Any member may propose this for the node.

    If the command succeeds, the lease lasts `lease_ms` from the time at which the node sent the
    command. `sent_at_ms` is the node's wall clock at that time. `watchdog_ms` is the timeout that
    the guard read back from the watchdog device, plus ``ha.watchdog_extra_seconds``. `turn` is
    `LeaseRecord.turn` at the time of the proposal. `boot` is the host's boot ID, and is set only if
    the lease record has another.
    """

    node: str
    sent_at_ms: int
    lease_ms: int
    guard: bool = False
    watchdog_ms: int = 0
    turn: int | None = None
    boot: str | UnsetType = UNSET


class ArmVms(Value, frozen=True, tag="arm_vms"):
    """Marks VMs as armed. Proposed by their node, after its guard has listed the guests.

    `epochs` maps each VM's UUID to the epoch of its run permit, which increases whenever the VM
    changes nodes. A VM that no longer belongs to the node at that epoch is skipped. `turn` is
    `LeaseRecord.turn` at the time of the proposal. The command is refused if that counter has
    changed, so a delayed command cannot arm a VM that the node has since taken off the guard's
    list.

    A guest on shared storage must be killed rather than frozen. `shared` lists the guests that the
    guard will kill, and a VM on a shared pool is armed only if it is in `shared`.
    """

    epochs: dict[str, int]
    turn: int
    shared: tuple[str, ...] | UnsetType = UNSET


class DisarmVms(Value, frozen=True, tag="disarm_vms"):
    """Marks VMs as not armed. Proposed by their node, before its guard stops listing the guests."""

    uuids: tuple[str, ...]


class ReleaseLease(Value, frozen=True, tag="release_lease"):
    """Announces that the daemon of the proposing node is shutting down cleanly.

    If the host keeps running, all VMs of the node are disarmed. With `host_shuts_down`, the VMs
    stay armed, and the host gets more time to return before they fail over.
    """

    host_shuts_down: bool = False


class BanRenewals(Value, frozen=True, tag="ban_renewals"):
    """Refuses a node's renewals from now on, so that the leader may cut the host's power.

    The command is refused if the node's newest renewal is not `renewal`. `ExpireLease` or `LiftBan`
    ends the ban. A lease that has expired by its timeout stays expired during and after the ban.
    """

    node: str
    renewal: int


class LiftBan(Value, frozen=True, tag="lift_ban"):
    """Accepts a node's renewals again, because the host's power could not be cut."""

    node: str
    renewal: int


class ExpireLease(Value, frozen=True, tag="expire_lease"):
    """Records that a node is fenced. Refused if the node's newest renewal is not `renewal`.

    For `FencedBy.BMC`, the proposer must read `renewal` before it asks the BMC, so that the command
    is refused if the host boots and renews its lease after the BMC's answer. The answer may
    also follow an expiry by timeout, which is not enough for a VM that needs power fencing.
    """

    node: str
    renewal: int
    fenced_by: FencedBy = FencedBy.LEASE


class NoteOutageWait(Value, frozen=True, tag="note_outage_wait"):
    """Records an `OutageWait` that began `waited_ms` ago, so that every node can show it.

    The command is refused if the node's newest renewal is not `renewal`.
    """

    node: str
    renewal: int
    waited_ms: int
    wait_ms: int
    measurement: int
    without_boot: bool | UnsetType = UNSET


class EndFailoverWait(Value, frozen=True, tag="end_failover_wait"):
    """Ends the extra time that missing hosts get to return. Fencing takes as long as before.

    `renewals` has the newest renewal of each node. The command is refused if a node has returned.
    """

    renewals: dict[str, int]


class NoteHostFailure(Value, frozen=True, tag="note_host_failure"):
    """Records a `HostFailure`. Refused if the node's newest renewal is not `renewal`."""

    node: str
    renewal: int


class ForgetHostFailures(Value, frozen=True, tag="forget_host_failures"):
    """Forgets the failures of hosts after a quiet period."""

    nodes: tuple[str, ...]


class SetHaArmed(Value, frozen=True, tag="set_ha_armed"):
    """Turns automatic failover on or off in the whole cluster."""

    armed: bool
