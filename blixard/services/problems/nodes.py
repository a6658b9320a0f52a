"""Finds the problems of single nodes. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from blixard.model.cluster import CLOCKS_DIFFER_MS, MemberState
from blixard.model.maintenance import ROLLING_DRAIN_REASON
from blixard.model.placement import NodeState
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.ha import HostFailure
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.sizes import format_bytes
from blixard.scheduler.ha.timings import HaTimings
from blixard.services.problems.facts import Facts
from blixard.services.problems.storage import describe_largest, describe_low_space
from blixard.services.problems.text import join_names
from blixard.state.ha.host_failures import unstable_nodes
from blixard.state.liveness import unreachable_reason, unreachable_since
from blixard.state.migration.drain import active_batch, is_cleanly_drained, node_state
from blixard.state.nodes.health import host_faults
from blixard.state.nodes.links import cut_peers, renews_through_peer

MEMORY_USED_MAX = 0.95
_FAILURES_SHOWN = 3
_SYNC_CLOCK = (
    "run 'timedatectl set-ntp true', after installing chrony if the host has no time service. If "
    "chrony is already running, run 'chronyc makestep'"
)


def _problem(
    node: str, kind: ProblemKind, severity: Severity, *, summary: str, detail: str = "", remedy: str
) -> Problem:
    return Problem(
        kind=kind,
        subject=f"node/{node}",
        severity=severity,
        summary=summary,
        detail=detail,
        remedy=remedy,
        node=node,
    )


def unreachable(facts: Facts) -> Iterator[Problem]:
    """Report the unreachable nodes.

    The mark in the state is preferred, because a restart of a daemon does not set it. A witness has
    no such mark, and without quorum the marks are out of date.
    """
    for member in facts.members:
        name = member.name
        summary = unreachable_reason(facts.state, name)
        if member.witness or (member.votes and not facts.has_quorum):
            is_down = member.state is MemberState.UNREACHABLE
            role = "witness" if member.witness else "node"
            summary = f"{role} {name} is unreachable" if is_down else ""
        is_renewing = renews_through_peer(facts.state, name)
        if summary and facts.has_quorum and (is_renewing or cut_peers(facts.state, name)):
            yield _problem(
                name,
                ProblemKind.NODE_UNREACHABLE,
                Severity.CRITICAL,
                summary=f"node {name} is up, but has no link to the leader",
                detail="the node renews its lease through another node" if is_renewing else "",
                remedy=facts.privileged(f"repair the link between {name} and the leader"),
            )
        elif summary:
            is_idle = member.witness or is_cleanly_drained(facts.state, name)
            lock = facts.state.maintenance_lock
            advice = (
                f"{name} is down for maintenance: start the host when that work is done"
                if is_idle and lock is not None and name in lock.nodes
                else f"check the power and the network of {name}, and run 'blixard doctor' there"
            )
            yield _problem(
                name,
                ProblemKind.NODE_UNREACHABLE,
                Severity.WARNING if is_idle else Severity.CRITICAL,
                summary=summary,
                remedy=facts.privileged(
                    f"{advice}. If the host is beyond repair, see docs/operations/recovery.md"
                ),
            )


def not_joined(facts: Facts) -> Iterator[Problem]:
    """Report the nodes that a recovery or a state restore has dropped from the members."""
    state = facts.state
    if state.is_rehearsal or not state.removed_members:
        return
    for name in set(state.nodes).difference(state.members, (m.name for m in facts.members)):
        vms = [vm.name for vm in state.vms_on(name)]
        yield _problem(
            name,
            ProblemKind.NODE_UNREACHABLE,
            Severity.WARNING,
            summary=f"node {name} has not joined again since the cluster was recovered",
            detail=f"the node has the VMs {join_names(vms)}" if vms else "",
            remedy=f"join the host again under the name {name}, with the command cluster join and "
            "a new token. Use blixardd --rejoin only if the host has lost nothing but its Raft "
            "log. If the host is lost, recover its VMs: see docs/operations/recovery.md",
        )


def unhealthy(facts: Facts) -> Iterator[Problem]:
    """Report the reachable nodes whose hypervisor or data disk has a fault."""
    for name in facts.state.health:
        if (faults := host_faults(facts.state, name)) and not unreachable_since(facts.state, name):
            yield _problem(
                name,
                ProblemKind.NODE_UNHEALTHY,
                Severity.CRITICAL,
                summary=f"node {name} is unhealthy, and gets no VMs",
                detail="; ".join(fault.reason for fault in faults),
                remedy=", and ".join(fault.remedy for fault in faults),
            )


def unstable(facts: Facts) -> Iterator[Problem]:
    """Report the hosts that keep failing, with their latest failures."""
    for name in unstable_nodes(facts.state):
        failures = facts.state.leases[name].failures or ()
        yield _problem(
            name,
            ProblemKind.NODE_UNSTABLE,
            Severity.WARNING,
            summary=f"node {name} has failed {len(failures)} times, so VMs avoid it",
            detail="; ".join(map(_describe_failure, failures[-_FAILURES_SHOWN:])),
            remedy=facts.privileged(
                f"check the cables, the power and the kernel log of {name}. VMs with high "
                f"availability leave the host until {roughly(HaTimings().trust_after_ms / 1000)} "
                f"after its last failure. Once it is repaired, run 'blixard node uncordon {name}'"
            ),
        )


def _describe_failure(failure: HostFailure) -> str:
    moment = datetime.fromtimestamp(failure.at_ms / 1000, UTC)
    event = "crashed or lost power" if failure.is_crash else "lost contact with the cluster"
    return f"{event} at {moment:%Y-%m-%d %H:%M:%S} UTC"


def not_ready(facts: Facts) -> Iterator[Problem]:
    """Report the nodes whose daemon runs but serves no requests."""
    for name, observed in facts.observations.items():
        if observed.not_ready_reason:
            yield _problem(
                name,
                ProblemKind.NODE_NOT_READY,
                Severity.WARNING,
                summary=f"node {name} is not ready",
                detail=observed.not_ready_reason,
                remedy=f"if this lasts, read 'journalctl -u blixardd' on {name}",
            )


def clock_skew(facts: Facts) -> Iterator[Problem]:
    """Report each wrong clock, and clocks that differ without a majority for either."""
    accepted = []
    for member in facts.members:
        if (clock := member.clock) is None:
            continue
        if not clock.wrong:
            accepted.append((clock.ahead_ms, member.name))
            continue
        skew = roughly(abs(clock.ahead_ms) / 1000)
        direction = "ahead of" if clock.ahead_ms > 0 else "behind"
        yield _problem(
            member.name,
            ProblemKind.CLOCK_SKEW,
            Severity.WARNING,
            summary=f"the clock of {member.name} is {skew} {direction} the clocks of most voters",
            remedy=f"on {member.name}, {_SYNC_CLOCK}",
        )
    if accepted and (spread_ms := max(accepted)[0] - min(accepted)[0]) > CLOCKS_DIFFER_MS:
        yield Problem(
            kind=ProblemKind.CLOCK_SKEW,
            subject="cluster",
            severity=Severity.WARNING,
            summary=f"the clock of {max(accepted)[1]} is {roughly(spread_ms / 1000)} ahead of the "
            f"clock of {min(accepted)[1]}, and no majority of voters agrees with either",
            remedy=f"compare both with a reliable clock. On the wrong node, {_SYNC_CLOCK}",
        )


def low_disks(facts: Facts) -> Iterator[Problem]:
    """Report the nodes whose data directory or replica directory is nearly full."""
    for name, space in facts.state.rooms.items():
        sizes = {"data": (space.disk_mib, space.free_mib), "replica": space.replica_disk or (0, 0)}
        details = [
            f"the {directory} directory has {free}"
            for directory, size in sizes.items()
            if (free := describe_low_space(*size))
        ]
        if details and name in facts.state.nodes:
            yield _problem(
                name,
                ProblemKind.NODE_DISK_LOW,
                Severity.WARNING,
                summary=f"the disk of node {name} is nearly full",
                detail="; ".join(details) + describe_largest(facts, node=name),
                remedy="enlarge the file system, drop unused images in "
                f"'blixard image copies --node {name}', or migrate some of the VMs in "
                f"'blixard vm list --node {name}'. Otherwise look for data to delete permanently "
                f"in 'blixard unused list --node {name}'. See docs/operations/full-disk.md",
            )


def low_memory(facts: Facts) -> Iterator[Problem]:
    """Report the hosts that have almost no memory available."""
    for name, observed in facts.observations.items():
        used, total = observed.memory_used_bytes, observed.memory_total_bytes
        if used > total * MEMORY_USED_MAX and name in facts.state.nodes:
            yield _problem(
                name,
                ProblemKind.NODE_MEMORY_LOW,
                Severity.WARNING,
                summary=f"node {name} is nearly out of memory",
                detail=f"{format_bytes(total - used)} of {format_bytes(total)} are available",
                remedy=f"migrate or stop VMs: 'blixard top --node {name} --sort memory' lists the "
                "largest",
            )


def cordoned(facts: Facts) -> Iterator[Problem]:
    """Report the nodes that an operator has taken out of service."""
    for name, cordon in facts.state.cordons.items():
        phase = node_state(facts.state, name)
        if phase is NodeState.DRAINING:
            remedy = f"wait for the drain: see 'blixard operation show {cordon.operation}'"
        elif cordon.reason == ROLLING_DRAIN_REASON:
            # An uncordon would admit VMs to a host that has not passed its checks.
            remedy = (
                "wait for the playbook blixard.core.rolling_migration. If the playbook has ended, "
                "repair the host if necessary, and run the playbook again"
            )
        elif unreachable_since(facts.state, name) or not cordon.operation:
            remedy = f"after the maintenance, run 'blixard node uncordon {name}'"
        else:
            remedy = f"after the maintenance, run 'blixard node return {name} --all --uncordon'"
            if batch := active_batch(facts.state):
                remedy += f", once operation {batch.id} has ended"
        yield _problem(
            name,
            ProblemKind.NODE_CORDONED,
            Severity.INFO,
            summary=f"node {name} is {phase}, and accepts no VMs",
            detail=cordon.reason,
            remedy=remedy,
        )
