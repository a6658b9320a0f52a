"""Membership changes through commands, and each node's loop that applies them to Raft."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from blixard.consensus.core.messages import ConfState
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import VOTERS_MAX, EnrolmentRecord, MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_loop import ClockLoop, ClockPorts
from blixard.reconcile.cluster.leadership_transfer import LeadershipTransfer
from blixard.reconcile.cluster.member_loop import MemberLoop, MemberPorts
from blixard.state.cluster import ClusterState
from tests.system.sim.nodes.clients import propose_command
from tests.system.sim.nodes.process import Process, node_name

TOKEN = EnrolmentRecord(
    id="token",
    secret_sha256="0" * 64,
    role=MemberRole.LEARNER,
    uses_left=1_000,
    created_at_ms=0,
    expires_at_ms=2**52,
)


def record(number: int, role: MemberRole) -> MemberRecord:
    """Return a member's record in the cluster state."""
    return MemberRecord(name=node_name(number), id=number, role=role, address=node_name(number))


def member_loop(
    process: Process, random: Random, on_failure: Callable[[BaseException], None]
) -> MemberLoop:
    """Return the real member loop for a process."""
    ports = MemberPorts(
        node=node_name(process.number),
        address=node_name(process.number),
        state=lambda: process.machine.state,
        watch=process.engine.watch,
        read_index=process.engine.read_index,
        propose=lambda body: propose_command(process, body, random),
        membership=process.engine,
    )
    return MemberLoop(ports, on_failure=on_failure)


def clock_loop(process: Process, on_failure: Callable[[BaseException], None]) -> ClockLoop:
    """Return the real clock loop for a process, which uses the simulated network."""

    async def read_clock(member: MemberRecord) -> int:
        return await process.endpoint.time_of(member.id)

    leadership = LeadershipTransfer(
        state=lambda: process.machine.state, membership=process.engine, clocks=process.clocks
    )
    ports = ClockPorts(
        node=node_name(process.number),
        clocks=process.clocks,
        state=lambda: process.machine.state,
        read_clock=read_clock,
        on_polled=leadership.transfer_if_better,
        membership=process.engine,
    )
    return ClockLoop(ports, on_failure=on_failure)


def random_change(state: ClusterState, random: Random, join: Callable[[], int] | None) -> c.Body:
    """Return a random membership command, which the cluster may reject.

    :param join: creates and starts a node and returns its ID. None if no more nodes can be added.
    """
    if join is not None and len(state.members) < VOTERS_MAX and random.random() < 0.4:
        member = record(join(), MemberRole.LEARNER)
        return c.AdmitMember(member=member, level=c.FEATURE_LEVEL, enrolment=TOKEN.id)
    member = random.choice(state.members_sorted())
    if member.role is MemberRole.VOTER:
        return c.ChangeMember(name=member.name, role=MemberRole.LEARNER)
    if random.random() < 0.3:
        return c.RemoveMember(name=member.name, id=member.id, data_lost=True)
    return c.ChangeMember(name=member.name, role=MemberRole.VOTER)


def configuration_matches(state: ClusterState, configuration: ConfState) -> bool:
    """Return whether the Raft configuration matches the members in the cluster state."""
    wanted = {member.id: member.role for member in state.members.values()}
    actual = dict.fromkeys(configuration.voters, MemberRole.VOTER)
    actual |= dict.fromkeys(configuration.learners, MemberRole.LEARNER)
    return wanted == actual
