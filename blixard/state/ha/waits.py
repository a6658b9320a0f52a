"""Rules for the extra time that a missing host gets to return before its VMs fail over.

The next sign of life of the node removes what these rules record.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.ha import LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import EndFailoverWait, LeaseRecord, NoteOutageWait, OutageWait
from blixard.state.cluster import ClusterState
from blixard.state.ha import leases


def is_awaited(state: ClusterState, lease: LeaseRecord) -> bool:
    """Return whether the node has armed VMs, and a wait that an operator can end."""
    has_wait = lease.outage is not UNSET or lease.state is LeaseState.SHUT_DOWN
    return has_wait and not lease.wait_ended and lease.node in state.armed_by_node


def note_outage(state: ClusterState, command: c.Command, body: NoteOutageWait) -> leases.RuleResult:
    """Record that a node has not returned since an outage of the cluster."""
    lease = leases.require_lease(state, body.node)
    leases.check_newest_renewal(lease, body.renewal)
    outage = OutageWait(
        since_ms=command.at_ms - body.waited_ms,
        wait_ms=body.wait_ms,
        measurement=body.measurement,
        without_boot=body.without_boot,
    )
    return leases.put(state, replace(lease, outage=outage)), body.node


def end(state: ClusterState, command: c.Command, body: EndFailoverWait) -> leases.RuleResult:
    """Record that an operator does not expect the hosts to return."""
    for node, renewal in sorted(body.renewals.items()):
        lease = leases.require_lease(state, node)
        leases.check_newest_renewal(lease, renewal)
        state = leases.put(state, replace(lease, wait_ended=True))
    return state, "ha"


def end_audit_fields(
    before: ClusterState, command: c.Command, body: EndFailoverWait
) -> tuple[str, ...]:
    """Return the audit fields: the missing nodes."""
    return tuple(f"node={node}" for node in sorted(body.renewals))
