"""Records the boots and the failures of hosts in their lease records, and finds unstable hosts.

A host *fails* if it crashes, or if a quorum hears nothing from its node for a whole lease. A host
that keeps failing is *unstable*. Fencing depends on none of these records.
"""

from __future__ import annotations

from collections.abc import Iterable
from statistics import median_low

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.ha import LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import (
    ForgetHostFailures,
    HostFailure,
    LeaseRecord,
    NoteHostFailure,
)
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.outcome import Refused

UNSTABLE_FAILURES = 2
"""How many more failures than the median host make a host unstable."""
FAILURES_KEPT = 10


def is_unstable(state: ClusterState, node: str) -> bool:
    """Return whether the node's host keeps failing, unlike most other hosts."""
    lease = state.leases.get(node)
    return (
        lease is not None and _count(lease) >= UNSTABLE_FAILURES and node in unstable_nodes(state)
    )


def unstable_nodes(state: ClusterState) -> set[str]:
    """Return the nodes whose hosts keep failing. These are never more than half of the nodes.

    A cause that most hosts share, such as their power supply, is no reason to move a VM.
    """
    counts = {node: _count(lease) for node, lease in state.leases.items()}
    usual = median_low(counts.values()) if counts else 0
    return {node for node, count in counts.items() if count - usual >= UNSTABLE_FAILURES}


def unstable_reason(state: ClusterState, node: str) -> str:
    """Return why VMs avoid the node, or ''."""
    if not is_unstable(state, node):
        return ""
    return f"node {node} is unstable (its host has failed {_count(state.leases[node])} times)"


def is_planned_absence(state: ClusterState, lease: LeaseRecord) -> bool:
    """Return whether an operator has stopped the node, or has taken it out of service."""
    is_announced = lease.state in {LeaseState.RELEASED, LeaseState.SHUT_DOWN}
    return is_announced or lease.node in state.host_shutdowns or lease.node in state.cordons


def has_missed_cold_start(state: ClusterState, lease: LeaseRecord) -> bool:
    """Return whether most other reachable voters have booted since the node's last sign of life.

    Without any recorded boot, the safer answer is yes.
    """
    survivors = {
        voter.name
        for voter in state.voters()
        if voter.name != lease.node and not unreachable_since(state, voter.name)
        if (other := state.leases.get(voter.name)) is not None and other.boot
    }
    booted = survivors.intersection(lease.booted_voters or ())
    return not survivors or 2 * len(booted) > len(survivors)


def with_boot(state: ClusterState, lease: LeaseRecord, boot: str) -> ClusterState:
    """Record the boot that a renewal names. Call this before the renewal itself is recorded."""
    if boot == lease.boot:
        return state
    if lease.boot and any(voter.name == lease.node for voter in state.voters()):
        others = (other for other in state.leases.values() if other.node != lease.node)
        state = _put(state, (_with_booted_voter(other, lease.node) for other in others))
    if lease.boot and lease.has_open_failure:
        *earlier, last = lease.failures or ()
        lease = replace(lease, failures=(*earlier, replace(last, is_crash=True)))
    elif lease.boot and not is_planned_absence(state, lease):
        lease = _with_failure(state, lease, is_crash=True)
    return _put(state, [replace(lease, boot=boot)])


def note(
    state: ClusterState, command: c.Command, body: NoteHostFailure
) -> tuple[ClusterState, str]:
    """Record that a node has gone missing. One absence counts once."""
    lease = state.leases.get(body.node)
    if lease is None or lease.renewal != body.renewal or lease.has_open_failure:
        raise Refused(Code.CONFLICT, f"node {body.node} has returned, or its failure is recorded")
    return _put(state, [_with_failure(state, lease, is_crash=False)]), body.node


def forget(
    state: ClusterState, command: c.Command, body: ForgetHostFailures
) -> tuple[ClusterState, str]:
    """Forget the failures of hosts that have worked for long enough."""
    return without_failures(state, body.nodes), "ha"


def forget_audit_fields(
    before: ClusterState, command: c.Command, body: ForgetHostFailures
) -> tuple[str, ...]:
    """Return the audit fields: the nodes."""
    return tuple(f"node={node}" for node in body.nodes)


def without_failures(state: ClusterState, nodes: Iterable[str]) -> ClusterState:
    """Return the state in which the nodes' hosts have never failed."""
    leases = filter(None, map(state.leases.get, nodes))
    return _put(state, (replace(lease, failures=UNSET) for lease in leases))


def _count(lease: LeaseRecord) -> int:
    return len(lease.failures or ())


def _with_failure(state: ClusterState, lease: LeaseRecord, *, is_crash: bool) -> LeaseRecord:
    failure = HostFailure(
        renewal=lease.renewal, at_ms=state.clock_ms, age_ms=state.age_ms, is_crash=is_crash
    )
    return replace(lease, failures=(*(lease.failures or ()), failure)[-FAILURES_KEPT:])


def _with_booted_voter(lease: LeaseRecord, voter: str) -> LeaseRecord:
    return replace(lease, booted_voters=tuple(sorted({*(lease.booted_voters or ()), voter})))


def _put(state: ClusterState, leases: Iterable[LeaseRecord]) -> ClusterState:
    return replace(state, leases=state.leases.update({lease.node: lease for lease in leases}))
