"""Two nodes that share one state, and send each other calls over the real wire."""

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
from blixard.model import command as c
from blixard.model.member import MemberRole
from blixard.model.record import Outcome
from blixard.security.audit.trail import AuditTrail
from blixard.services.pipeline import Pipeline
from blixard.services.routing import Router
from tests.support.clusters.in_process_node import InProcessNode
from tests.transport.grpc.peer.harness import Net, Node

NUMBERS = {"n1": 1, "n2": 2}


class Seat:
    """A Membership in which the test says who leads."""

    def __init__(self, node: int) -> None:
        self._node = node
        self._changes = Watermark()
        self._leader = 1
        self.asked = 0

    def status(self) -> RaftStatus:
        self.asked += 1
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
        raise AssertionError("routing asks who leads, and no more")

    async def change_configuration(self, change: ConfChange) -> ConfState:
        raise AssertionError("routing changes nothing")

    async def transfer_leadership(self, to: int) -> None:
        raise AssertionError("routing changes nothing")


class Pair:
    """n1, a whole node, and n2, which has n1's state, no guests and a directory of its own."""

    def __init__(self, first: InProcessNode, net: Net) -> None:
        self.first = first
        self.net = net
        self.seats = {1: Seat(1), 2: Seat(2)}
        self.nodes: dict[int, Node] = {}
        self.routers: dict[int, Router] = {}

    async def propose(self, node: str, body: c.Body) -> None:
        """Commit a command of a node's own."""
        command = c.Command(level=c.FEATURE_LEVEL, at_ms=unix_ms(), proposer=node, body=body)
        outcome = await self.first.node.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        assert outcome.code is None, outcome

    def elect(self, leader: int) -> None:
        for seat in self.seats.values():
            seat.elect(leader)


@asynccontextmanager
async def pair(first: InProcessNode, folder: Path) -> AsyncIterator[Pair]:
    """Both in service; n1 leads."""
    made = Pair(first, Net())
    own = first.pipeline._node_ctx
    await first.join(2, MemberRole.VOTER)
    await made.propose("n2", c.PutNode(node=changed(own.state.nodes["n1"], name="n2")))
    folder.mkdir(exist_ok=True)
    denied = AuditTrail(folder / "audit")
    denied.open()
    cores = {1: own, 2: replace(own, node="n2", files=Layout(folder), audit=denied)}
    async with made.net.node(1) as one, made.net.node(2) as two:
        for number, node in ((1, one), (2, two)):
            pipeline = Pipeline(
                cores[number],
                metrics=first.node.metrics,
                readiness=lambda: "",
                before_metrics=lambda: asyncio.sleep(0),
                user_name=str,
            )
            made.nodes[number] = node
            made.routers[number] = Router(
                pipeline,
                cores[number],
                membership=made.seats[number],
                member_id_of=lambda name: NUMBERS.get(name, 0),
                peers=node.wire.forwarder,
            )
            node.wire.serve(made.routers[number])
        yield made
