"""Implements ProblemService: gathers the facts, and applies the rules to them.

Every wait for another node is short, because callers need an answer most when nodes hang.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Collection
from contextlib import suppress

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.config.time_zones import zone_or_utc
from blixard.model import requests as r
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError
from blixard.model.problem import Problem
from blixard.schema.methods import BY_KEY
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.members import require_membership
from blixard.services.cluster.reachability import (
    is_reachable,
    membership_refusal,
    with_probed_reachability,
)
from blixard.services.cluster.service import leader_name
from blixard.services.problems.facts import Facts
from blixard.services.problems.observations import Observer
from blixard.services.problems.rules import find_problems, truncate
from blixard.services.problems.shutdown import shutdown_blockers
from blixard.services.problems.storage import users_of_low_space
from blixard.services.problems.topology import fault_tolerance
from blixard.services.usage import disk_space
from blixard.services.usage.gathering import Gatherer
from blixard.services.views.members import member_views
from blixard.state.backup.coverage import all_schedules

LEADER_TIMEOUT_SECONDS = 3.0

LIST_METHODS = {
    "cluster": BY_KEY["ClusterService/GetClusterStatus"],
    "node": BY_KEY["NodeService/ListNodes"],
    "relay": BY_KEY["MemberService/GetTransportStatus"],
    "notification-target": BY_KEY["NotificationService/ListNotificationTargets"],
    "token": BY_KEY["TokenService/ListTokens"],
    "policy": BY_KEY["PolicyService/ListPolicies"],
    "network": BY_KEY["NetworkService/ListNetworks"],
    "pool": BY_KEY["PoolService/ListPools"],
    "image": BY_KEY["VmImageService/ListVmImages"],
    "vm": BY_KEY["VmService/ListVms"],
    "tenant": BY_KEY["VmService/ListVms"],  # such a problem names the tenant's VMs
    "volume": BY_KEY["VolumeService/ListVolumes"],
    "old-disk": BY_KEY["NodeService/ListOldDisks"],
    "trash": BY_KEY["NodeService/ListNodes"],
    "operation": BY_KEY["OperationService/ListOperations"],
    "schedule": BY_KEY["BackupScheduleService/ListBackupSchedules"],
    "store": BY_KEY["VmService/ListVmBackupStores"],
    "offsite-copy": BY_KEY["OffsiteCopyService/ListOffsiteCopies"],
}
"""The method that a caller must be allowed to use in order to see each type of subject."""


class ProblemService:
    """The handlers for problems. `readiness` returns why the node is not ready, or ''."""

    def __init__(self, readiness: Callable[[], str]) -> None:
        self._readiness = readiness
        self._observer = Observer()
        self._gatherer = Gatherer()
        self._last_observed: dict[int, r.NodeObservations] = {}
        """By member ID. A missed reply must not make a node's problems clear and appear again."""

    async def list_problems(
        self, ctx: CallContext, request: r.ListProblemsRequest
    ) -> r.ListProblemsReply:
        """Return the problems whose subjects the caller may list."""
        facts = await self._gather_facts(ctx.node_ctx)
        ctx.reauthorize()  # the state has caught up with the leader meanwhile
        visible_types = {
            subject_type
            for subject_type, method in LIST_METHODS.items()
            if ctx.denial(method, method.request()) is None
        }
        facts = dataclasses.replace(facts, hidden_types=frozenset(LIST_METHODS) - visible_types)
        if facts.disk_space:
            kinds = disk_space.visible_kinds(ctx)
            visible = tuple(entry for entry in facts.disk_space if entry.kind in kinds)
            facts = dataclasses.replace(facts, disk_space=visible)
        return await compute(_reply, facts, visible_types)

    async def get_node_observations(
        self, ctx: CallContext, request: r.GetNodeObservationsRequest
    ) -> r.NodeObservations:
        """Return this node's observations to the node that computes the list."""
        if request.probed_node:
            reaches = await is_reachable(ctx.node_ctx, request.probed_node)
            return r.NodeObservations(reaches_probed_node=reaches)
        if request.open_migration_port:
            port = await ctx.node_ctx.cluster_ports.peers.open_migration_port()
            return r.NodeObservations(migration_port=port)
        return await self._observer.observe(ctx.node_ctx, self._readiness())

    async def problems_for_metrics(self, node_ctx: NodeContext) -> tuple[Problem, ...]:
        """Return all problems on the leader, or on a voter without a leader. Otherwise none.

        If every node answered, a scrape of all nodes would make each node call all other nodes.
        """
        status = require_membership(node_ctx).status()
        is_leaderless_voter = not status.leader and status.node in status.configuration.voters
        if not (status.is_leader or is_leaderless_voter):
            return ()
        facts = await self._gather_facts(node_ctx)
        return (await compute(_reply, facts, LIST_METHODS)).problems

    async def problems_for_notifications(
        self, node_ctx: NodeContext
    ) -> tuple[list[Problem], frozenset[str]]:
        """Return the list without a limit for each kind, and the members with missing facts."""
        facts = await self._gather_facts(node_ctx)
        problems = await compute(lambda: find_problems(_with_time_zones(facts)))
        complete = (node for node, found in facts.observations.items() if not found.is_incomplete)
        return problems, frozenset(facts.state.members).difference(complete)

    async def _gather_facts(self, node_ctx: NodeContext) -> Facts:
        (has_quorum, members), observations, refusal, space = await asyncio.gather(
            _examine_quorum(node_ctx),
            self._gather_observations(node_ctx),
            _refusal(node_ctx),
            self._measure_low_space(node_ctx),
        )
        return Facts(
            state=node_ctx.state,
            node=node_ctx.node,
            now_ms=node_ctx.now_ms(),
            has_quorum=has_quorum,
            membership_refusal=refusal,
            uses_etcd=node_ctx.cluster_ports.uses_etcd,
            ca_sha256=node_ctx.ca_sha256,
            members=members,
            observations=observations,
            catalog=frozenset(node_ctx.image_ports.catalog),
            disk_space=space,
        )

    async def _measure_low_space(self, node_ctx: NodeContext) -> tuple[r.DiskSpace, ...]:
        if not (users := await compute(users_of_low_space, node_ctx.state)):
            return ()
        entries, _ = await disk_space.measure(node_ctx, users, self._gatherer)
        return tuple(entries)

    async def _gather_observations(self, node_ctx: NodeContext) -> dict[str, r.NodeObservations]:
        members = node_ctx.state.members
        requests = dict.fromkeys(members, r.GetNodeObservationsRequest())
        replies = await self._gatherer.ask_peers(node_ctx, requests)
        observations = {}
        for name, member in members.items():
            if (reply := replies.get(name)) is not None:
                observations[name] = reply
            elif (last := self._last_observed.get(member.id)) is not None:
                observations[name] = _lasting_part(last)
        self._last_observed = {members[name].id: found for name, found in observations.items()}
        own = await self._observer.observe(node_ctx, self._readiness())
        return observations | {node_ctx.node: own}


def _lasting_part(observed: r.NodeObservations) -> r.NodeObservations:
    """Return the observations that remain plausible while their node does not answer."""
    return replace(
        observed,
        not_ready_reason="",
        relays=(),
        paths=(),
        memory_used_bytes=0,
        internal_errors=(),
        stalls=(),
        slow_flush_ms=0,
        vxlan_lost_mtus={},
    )


async def _refusal(node_ctx: NodeContext) -> str:
    return "" if leader_name(node_ctx) else await membership_refusal(node_ctx)


async def _examine_quorum(node_ctx: NodeContext) -> tuple[bool, tuple[Member, ...]]:
    """Return whether this node reaches a quorum, and the best available view of the members."""
    has_quorum, membership = False, require_membership(node_ctx)
    if leader := leader_name(node_ctx):
        with suppress(BlixardError, TimeoutError):
            async with asyncio.timeout(LEADER_TIMEOUT_SECONDS):
                await node_ctx.consensus.read_index()
                has_quorum = True
                if leader != node_ctx.node:
                    reply = await node_ctx.call_peer(leader, r.ListMembersRequest())
                    assert isinstance(reply, r.ListMembersReply)
                    return True, reply.members
    progress = membership.member_progress() if has_quorum else {}
    members = member_views(node_ctx.state, membership.status(), progress, node_ctx.clocks)
    if has_quorum:
        return True, members
    voters = tuple(member for member in members if member.votes)
    others = tuple(member for member in members if not member.votes)
    return False, await with_probed_reachability(node_ctx, voters) + others


def _with_time_zones(facts: Facts) -> Facts:
    """Add the time zones of the backup schedules. Blocking."""
    zones = {schedule.spec.time_zone for schedule in all_schedules(facts.state).values()}
    return dataclasses.replace(facts, time_zones={zone: zone_or_utc(zone) for zone in zones})


def _reply(facts: Facts, visible_types: Collection[str]) -> r.ListProblemsReply:
    """Build the reply. Blocking, because it reads time zone files and visits every VM."""
    facts = _with_time_zones(facts)
    problems, omitted = truncate(
        problem
        for problem in find_problems(facts)
        if problem.subject.partition("/")[0] in visible_types
    )
    if "node" not in visible_types:
        return r.ListProblemsReply(problems, omitted)
    return r.ListProblemsReply(problems, omitted, fault_tolerance(facts), shutdown_blockers(facts))
