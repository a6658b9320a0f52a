"""Finds the problems of the quorum and of the relays. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from blixard.model.cluster import MemberState
from blixard.model.ha import VOTERS_MIN
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts
from blixard.services.problems.log_disks import slow_members
from blixard.services.problems.text import join_names, join_reasons
from blixard.services.problems.topology import VoterTopology


def no_quorum(facts: Facts) -> Iterator[Problem]:
    """Report that the answering node cannot reach a quorum."""
    if facts.has_quorum:
        return
    topology = VoterTopology(facts)
    detail = (
        f"the node reaches {len(topology.reachable)} of {len(topology.voters)} voters, and a "
        f"quorum needs {topology.needed}"
    )
    summary = f"node {facts.node} has no leader, and accepts no changes"
    if facts.membership_refusal:
        summary = f"node {facts.node} was replaced or removed, and is no longer a member"
        detail = facts.membership_refusal
        remedy = (
            "start no VM here, because the VMs may run elsewhere. Power this host off: "
            "see docs/operations/recovery.md"
        )
    elif facts.uses_etcd:
        detail = "etcd does not answer, or no voter is running"
        remedy = "check etcd with 'etcdctl endpoint health --cluster': see docs/operations/etcd.md"
    elif len(topology.reachable) >= topology.needed:
        remedy = "wait for the election. If no leader appears, read 'journalctl -u blixardd'"
        if slow := slow_members(facts).keys() & set(topology.voters):
            detail += f". The log disk of {join_names(slow)} is slow"
            remedy = "reduce the load on the slow disks, or repair them"
    else:
        remedy = (
            "start the unreachable voters, or repair the network. They may have a quorum without "
            "this node, so run 'blixard status' there too. If they are lost for good, see "
            "docs/operations/recovery.md"
        )
    yield Problem(
        kind=ProblemKind.NO_QUORUM,
        subject="cluster",
        severity=Severity.CRITICAL,
        summary=summary,
        detail=detail,
        remedy=facts.privileged(remedy),
    )


def risks(facts: Facts) -> Iterator[Problem]:
    """Report that the failure of one host would end the quorum."""
    topology = VoterTopology(facts)
    if facts.uses_etcd or not facts.has_quorum or len(topology.voters) < 2:
        return
    critical = topology.critical_hosts()
    voters = [host for host in critical if not topology.survives([host], relays_fail=False)]
    if voters:
        yield _voter_risk(facts, topology, voters)
    for url, host in topology.relay_hosts.items():
        if host in critical and host not in voters:
            yield _relay_risk(topology, url, host)


def _voter_risk(facts: Facts, topology: VoterTopology, critical: list[str]) -> Problem:
    severity = Severity.WARNING
    if missing := set(topology.voters) - set(topology.reachable):
        detail = f"{len(topology.reachable)} of {len(topology.voters)} voters are reachable"
        remedy = f"bring back {join_names(missing)} before you shut down another voter"
    elif len(topology.voters) < VOTERS_MIN:
        severity, detail = Severity.INFO, "a cluster with two voters needs both"
        remedy = "add a third host or a witness: see docs/guides/high-availability.md#add-a-witness"
        if candidates := [
            member.name
            for member in facts.members
            if not member.votes and member.state is MemberState.READY
        ]:
            remedy = f"add a third voter with 'blixard cluster promote {min(candidates)}'"
    else:
        pairs = [pair for pair, relays in topology.indirect.items() if not relays]
        detail = "; ".join(f"{first} has no path to {second}" for first, second in pairs)
        remedy = f"repair the relay or the network: see 'blixard transport status {pairs[0][0]}'"
    return Problem(
        kind=ProblemKind.QUORUM_AT_RISK,
        subject="cluster",
        severity=severity,
        summary=f"the cluster loses its quorum if {' or '.join(critical)} fails",
        detail=detail,
        remedy=remedy,
    )


def _relay_risk(topology: VoterTopology, url: str, host: str) -> Problem:
    users = {voter for pair, relays in topology.indirect.items() if url in relays for voter in pair}
    location = "" if host == url else f", which fails together with node {host}"
    return Problem(
        kind=ProblemKind.QUORUM_DEPENDS_ON_RELAY,
        subject=f"relay/{url}",
        severity=Severity.WARNING,
        summary=f"the quorum depends on the relay {url}",
        detail=f"the voters {join_names(users)} communicate through this relay{location}",
        remedy="run a second relay on another host: see docs/guides/nat.md",
        node="" if host == url else host,
    )


def unreachable_relays(facts: Facts) -> Iterator[Problem]:
    """Report each relay that a node's settings name, and that the node cannot use."""
    errors: dict[str, dict[str, str]] = defaultdict(dict)
    for node, observed in facts.observations.items():
        for relay in observed.relays:
            if relay.configured and relay.error:
                errors[relay.url][node] = relay.error
    for url, by_node in errors.items():
        yield Problem(
            kind=ProblemKind.RELAY_UNREACHABLE,
            subject=f"relay/{url}",
            severity=Severity.WARNING,
            summary=f"{join_names(by_node)} cannot use the relay {url}",
            detail=join_reasons(by_node),
            remedy="on the relay's host, run 'systemctl status blixard-relay'. "
            "docs/guides/nat.md#troubleshooting explains each error",
        )
