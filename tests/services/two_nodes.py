"""Two nodes that share one state and forward calls to each other over the real transport."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from msgspec.structs import replace as changed

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import ConfChange, ConfState
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.hypervisor.host.layout import Layout
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.records import Outcome
from blixard.security.audit.trail import AuditTrail
from blixard.services.pipeline import Pipeline
from blixard.services.routing import Router
from tests.support.clusters.in_process_node import InProcessNode
from tests.transport.grpc.peer.harness import Net, Node

NUMBERS = {"n1": 1, "n2": 2}


class FakeMembership:
    """A Membership whose leader the test chooses."""

    def __init__(self, node: int) -> None:
        self._node = node
        self._changes = Watermark()
        self._leader = 1
        self.status_calls = 0

    def status(self) -> RaftStatus:
        self.status_calls += 1
        voters = ConfState(voters=(1, 2))
        return RaftStatus(
            node=self._node, leader=self._leader, term=1, commit=1, applied=1, configuration=voters
        )

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        async for _ in self._changes.watch():
            yield self.status()

    def elect(self, leader: int) -> None:
        self._leader = leader
        self._changes.advance(self._changes.value + 1)

    def member_progress(self) -> Mapping[int, MemberProgress]:
        raise AssertionError("routing needs only the leader")

    async def change_configuration(self, change: ConfChange) -> ConfState:
        raise AssertionError("routing changes nothing")

    async def transfer_leadership(self, to: int) -> None:
        raise AssertionError("routing changes nothing")


class Pair:
    """n1 is a complete node. n2 shares its state, but has no guests and its own directory."""

    def __init__(self, first: InProcessNode, net: Net) -> None:
        self.first = first
        self.net = net
        self.memberships = {1: FakeMembership(1), 2: FakeMembership(2)}
        self.nodes: dict[int, Node] = {}
        self.routers: dict[int, Router] = {}

    async def propose(self, node: str, body: c.Body) -> None:
        """Commit a command proposed by the given node."""
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=unix_ms(), proposer=node, body=body)
        outcome = await self.first.node.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        assert outcome.code is None, outcome

    def elect(self, leader: int) -> None:
        for seat in self.memberships.values():
            seat.elect(leader)


@asynccontextmanager
async def pair(first: InProcessNode, folder: Path) -> AsyncIterator[Pair]:
    """Yield two serving nodes, with n1 as the leader."""
    nodes = Pair(first, Net())
    first_context = first.pipeline._node_ctx
    await first.join(2, MemberRole.VOTER)
    await nodes.propose("n2", c.PutNode(node=changed(first_context.state.nodes["n1"], name="n2")))
    folder.mkdir(exist_ok=True)
    audit_trail = AuditTrail(folder / "audit")
    audit_trail.open()
    contexts = {
        1: first_context,
        2: replace(first_context, node="n2", files=Layout(folder), audit=audit_trail),
    }
    async with nodes.net.node(1) as first_node, nodes.net.node(2) as second_node:
        for number, node in ((1, first_node), (2, second_node)):
            pipeline = Pipeline(
                contexts[number],
                metrics=first.node.metrics,
                readiness=lambda: "",
                before_metrics=lambda: asyncio.sleep(0),
                user_name=str,
            )
            nodes.nodes[number] = node
            nodes.routers[number] = Router(
                pipeline,
                contexts[number],
                membership=nodes.memberships[number],
                member_id_of=lambda name: NUMBERS.get(name, 0),
                peers=node.wire.forwarder,
            )
            node.wire.serve(nodes.routers[number])
        yield nodes
