"""Rules for the leases of nodes.

The rules read no clock. The leader decides when a lease has expired, and proposes the expiry. If
the expiry races with a renewal, their order in the log determines the result.

A *sign of life* is a renewal, or another command of the node that counts as a renewal. An *armed*
VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.ha import FencedBy, LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import (
    BanRenewals,
    ExpireLease,
    LeaseRecord,
    LiftBan,
    RenewLease,
)
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.ha import host_failures
from blixard.state.liveness import unreachable_since
from blixard.state.outcome import Refused
from blixard.state.pools import power_fencing
from blixard.state.replay_levels import RELEASE_0_20_LEVEL

RuleResult = tuple[ClusterState, str]


def armed_vms(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the armed VMs of a node."""
    return [vm for vm in state.vms_on(node) if vm.is_armed]


def is_restarting(state: ClusterState, node: str) -> bool:
    """Return whether the node's daemon has stopped, and may be back in a moment.

    Such a node remains a target until it counts as unreachable, so that a restart disarms no VM of
    another node. A failover to it waits until then.
    """
    lease = state.leases.get(node)
    is_released = lease is not None and lease.state is LeaseState.RELEASED
    return is_released and not unreachable_since(state, node)


def put(state: ClusterState, lease: LeaseRecord) -> ClusterState:
    """Return the state with the lease added or updated."""
    return replace(state, leases=state.leases.insert(lease.node, lease))


def renewed(lease: LeaseRecord) -> LeaseRecord:
    """Return the lease after a sign of life from its node, which cancels an expiry."""
    return replace(
        lease,
        renewal=lease.renewal + 1,
        state=LeaseState.ACTIVE,
        outage=UNSET,
        wait_ended=UNSET,
        expired_age_ms=UNSET,
        booted_voters=UNSET,
    )


def check_not_banned(lease: LeaseRecord) -> None:
    """Refuse a sign of life from a node whose host the leader is about to power off by BMC."""
    if lease.state is LeaseState.BANNED:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the lease of node {lease.node} has ended, and the leader is powering off the host",
            reason=Reason.LEASE_BANNED,
        )


def check_not_from_before_shutdown(lease: LeaseRecord, turn: int | None) -> None:
    """Refuse a delayed renewal that the node sent before it announced its host's shutdown.

    The announcement extends the lease, to give the host time to reboot. The delayed renewal would
    cancel that extension.
    """
    if lease.state is LeaseState.SHUT_DOWN and turn not in (None, lease.turn):
        raise Refused(Code.CONFLICT, f"node {lease.node} has announced its shutdown since")


def check_newest_renewal(lease: LeaseRecord, renewal: int) -> None:
    """Refuse a decision that the leader made before the node's newest sign of life."""
    if lease.renewal != renewal:
        raise Refused(Code.CONFLICT, f"node {lease.node} has renewed its lease")


def check_fences_itself(lease: LeaseRecord) -> None:
    """Refuse an expiry by timeout if the node cannot fence itself: its guests may still run."""
    if not lease.fences_itself:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"node {lease.node} has no guard with a watchdog, so only its BMC can confirm that its "
            "guests have stopped",
        )


def require_lease(state: ClusterState, node: str) -> LeaseRecord:
    """Return the node's lease.

    :raises Refused: CONFLICT if the node has none.
    """
    lease = state.leases.get(node)
    if lease is None:
        raise Refused(Code.CONFLICT, f"node {node} has no lease")
    return lease


def renew(state: ClusterState, command: c.Command, body: RenewLease) -> RuleResult:
    """Record a renewal, and the node's current ability to fence itself."""
    if body.node not in state.nodes or (state.members and body.node not in state.members):
        raise Refused(Code.NOT_FOUND, f"there is no node {body.node}", field="node")
    old = state.leases.get(body.node) or LeaseRecord(node=body.node)
    check_not_banned(old)
    check_not_from_before_shutdown(old, body.turn)
    if body.boot:
        state = host_failures.with_boot(state, old, body.boot)
        old = state.leases[body.node]
    lease_ms, watchdog_ms = body.lease_ms, body.watchdog_ms
    shortens = lease_ms < old.lease_ms or 0 < watchdog_ms < old.watchdog_ms
    if shortens and body.node in state.armed_by_node:
        # While VMs are armed, do not shorten the recorded lease duration or watchdog timeout. The
        # node may never learn that this renewal succeeded, and would then let its guests run until
        # the previous, longer lease ends.
        lease_ms = max(lease_ms, old.lease_ms)
        watchdog_ms = watchdog_ms and max(watchdog_ms, old.watchdog_ms)
    new = replace(
        renewed(old),
        renewed_at_ms=body.sent_at_ms,
        lease_ms=lease_ms,
        guard=body.guard,
        watchdog_ms=watchdog_ms,
    )
    return put(state, new), body.node


def expire(state: ClusterState, command: c.Command, body: ExpireLease) -> RuleResult:
    """Mark a lease as expired, which means that its node is fenced.

    The command is refused if the node renewed the lease after the leader decided on the expiry.
    """
    lease = require_lease(state, body.node)
    check_newest_renewal(lease, body.renewal)
    adds_evidence = body.fenced_by is FencedBy.BMC and not lease.is_confirmed_off
    if lease.has_expired and not (adds_evidence and command.level >= RELEASE_0_20_LEVEL):
        raise Refused(Code.CONFLICT, f"the lease of node {body.node} has already expired")
    if body.fenced_by is FencedBy.LEASE:
        check_fences_itself(lease)
    if command.level >= RELEASE_0_20_LEVEL and lease.expired_age_ms is UNSET:
        lease = replace(lease, expired_age_ms=state.age_ms)
    return put(state, replace(lease, state=LeaseState.EXPIRED, fenced_by=body.fenced_by)), body.node


def ban(state: ClusterState, command: c.Command, body: BanRenewals) -> RuleResult:
    """Refuse the node's renewals from now on. Repeating the command has no further effect."""
    lease = require_lease(state, body.node)
    check_newest_renewal(lease, body.renewal)
    is_fenced = lease.has_expired and not power_fencing.is_needed(state, body.node)
    if state.ha_disarmed or is_fenced or body.node not in state.armed_by_node:
        raise Refused(Code.CONFLICT, f"node {body.node} no longer has to be fenced")
    return put(state, replace(lease, state=LeaseState.BANNED)), body.node


def lift_ban(state: ClusterState, command: c.Command, body: LiftBan) -> RuleResult:
    """Accept the node's renewals again."""
    lease = require_lease(state, body.node)
    check_newest_renewal(lease, body.renewal)
    if lease.state is not LeaseState.BANNED:
        raise Refused(Code.CONFLICT, f"the renewals of node {body.node} are not banned")
    lifted = replace(lease, state=LeaseState.EXPIRED if lease.has_expired else LeaseState.ACTIVE)
    return put(state, lifted), body.node


def expire_audit_fields(
    before: ClusterState, command: c.Command, body: ExpireLease
) -> tuple[str, ...]:
    """Return the audit fields: the evidence that the node is fenced."""
    return (f"fenced_by={body.fenced_by.value}",)
