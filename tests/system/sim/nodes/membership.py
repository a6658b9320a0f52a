"""Members by commands: what people ask for, and each node's own loop, which carries it out."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from blixard.consensus.core.messages import ConfState
from blixard.model import command as c
from blixard.model.member import VOTERS_MAX, EnrolmentRecord, MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_loop import ClockLoop, ClockPorts
from blixard.reconcile.cluster.member_loop import MemberLoop, MemberPorts
from blixard.state.cluster import ClusterState
from tests.system.sim.nodes.clients import say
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
    """A member as the table has it."""
    return MemberRecord(name=node_name(number), id=number, role=role, address=node_name(number))


def member_loop(
    process: Process, random: Random, on_failure: Callable[[BaseException], None]
) -> MemberLoop:
    """The real loop of a process."""
    ports = MemberPorts(
        node=node_name(process.number),
        address=node_name(process.number),
        state=lambda: process.machine.state,
        watch=process.engine.watch,
        read_index=process.engine.read_index,
        propose=lambda body: say(process, body, random),
        membership=process.engine,
    )
    return MemberLoop(ports, on_failure=on_failure)


def clock_loop(process: Process, on_failure: Callable[[BaseException], None]) -> ClockLoop:
    """The real loop of a process, which asks over the simulated network."""

    async def ask(member: MemberRecord) -> int:
        return await process.wire.time_of(member.id)

    ports = ClockPorts(
        node=node_name(process.number),
        clocks=process.clocks,
        state=lambda: process.machine.state,
        read_clock=ask,
        membership=process.engine,
    )
    return ClockLoop(ports, on_failure=on_failure)


def drawn_change(state: ClusterState, random: Random, join: Callable[[], int] | None) -> c.Body:
    """What somebody wants of the members; it may be refused.

    :param join: makes and starts a node, and gives its number; None where there are no more.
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


def reached(state: ClusterState, configuration: ConfState) -> bool:
    """Whether the log's configuration is what the table says."""
    wanted = {member.id: member.role for member in state.members.values()}
    there = dict.fromkeys(configuration.voters, MemberRole.VOTER)
    there |= dict.fromkeys(configuration.learners, MemberRole.LEARNER)
    return wanted == there
