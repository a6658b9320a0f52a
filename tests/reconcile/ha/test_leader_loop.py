"""The leader's loop, on a clock that the test advances."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, cast

import pytest
from msgspec.structs import replace

from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.membership import RaftStatus
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import FencedBy
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import ExpireLease
from blixard.model.replicated.records import Outcome
from blixard.model.vm_recovery import RecoverVm
from blixard.reconcile.ha.leader_loop import CHECK_SECONDS, HaLeaderLoop, HaPorts
from blixard.scheduler.ha.expiry import BmcQuery
from blixard.scheduler.ha.timings import HaTimings
from tests.support.clocks.loop_clock import LoopClock
from tests.support.clusters.ha_model import HaCluster


class Leader:
    """A leader whose engine keeps naming it as the leader during an outage, as etcd does."""

    def __init__(self, clock: LoopClock) -> None:
        self.cluster = HaCluster()
        self.clock = clock
        self.has_quorum = True
        self.bmc_answer = asyncio.Event()
        self.bmc_queries: list[BmcQuery] = []
        self.crashes: list[BaseException] = []
        self.applied = 1

    def status(self) -> RaftStatus:
        return RaftStatus(
            node=3, leader=3, term=1, commit=1, applied=self.applied, configuration=ConfState()
        )

    async def read_index(self) -> int:
        if not self.has_quorum:
            raise BlixardError(Code.UNAVAILABLE, "no quorum")
        return self.applied

    async def propose(self, body: c.Body) -> Outcome:
        self.applied = await self.read_index() + 1
        return self.cluster.propose(body)

    async def ask_bmc(self, query: BmcQuery) -> None:
        self.bmc_queries.append(query)
        await self.bmc_answer.wait()
        await self.propose(
            ExpireLease(node=query.node, renewal=query.renewal, fenced_by=FencedBy.BMC)
        )

    async def run(self, seconds: int) -> None:
        # The clock also follows real time, so a fixed number of steps overshoots on a busy machine.
        loop = asyncio.get_running_loop()
        end = loop.time() + seconds
        while loop.time() < end:
            self.clock.advance(CHECK_SECONDS)
            for _ in range(6):
                await asyncio.sleep(0)

    def nodes(self) -> set[str]:
        return {vm.node for vm in self.cluster.state.vms.values()}


@pytest.fixture
async def leader(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Leader]:
    """Twenty VMs are armed on n1, which has just renewed its lease for the last time."""
    leader = Leader(LoopClock(monkeypatch))
    for number in range(20):
        leader.cluster.add_vm(f"vm{number}", memory_mib=32)
    ports = HaPorts(
        state=lambda: leader.cluster.state,
        membership=cast("Any", leader),
        read_index=leader.read_index,
        propose=leader.propose,
        age_ms=lambda: leader.cluster.now_ms,
        timings=HaTimings(),
        ask_bmc=leader.ask_bmc,
    )
    loop = HaLeaderLoop(ports, on_failure=leader.crashes.append)
    loop.start()
    for _ in range(3):
        leader.cluster.renew("n1")
        await leader.run(1)
    yield leader
    await loop.close()
    assert not leader.crashes


async def test_silent_bmc_delays_nothing_and_all_vms_fail_over_at_once(leader: Leader) -> None:
    await leader.run(40)
    assert (leader.nodes(), len(leader.bmc_queries)) == ({"n1"}, 1)
    await leader.run(11)
    assert leader.nodes() == {"n2"}


async def test_bmc_that_says_off_shortens_the_wait(leader: Leader) -> None:
    leader.bmc_answer.set()
    await leader.run(21)
    assert leader.nodes() == {"n2"}


async def test_outage_is_noticed_although_the_engine_names_a_leader(leader: Leader) -> None:
    leader.has_quorum = False
    await leader.run(100)
    leader.has_quorum = True
    await leader.run(580)
    assert leader.nodes() == {"n1"}
    await leader.run(30)
    assert leader.nodes() == {"n2"}


async def test_disarming_stops_a_failover_between_its_batches(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.ha.leader_loop.PROPOSALS_AT_ONCE", 8)
    cluster, propose, failovers = leader.cluster, leader.cluster.propose, []

    def disarm_after_two_batches(body: c.Body) -> Outcome:
        outcome = propose(body)
        if isinstance(body, RecoverVm):
            failovers.append(body)
            cluster.state = replace(cluster.state, ha_disarmed=len(failovers) >= 16)
        return outcome

    monkeypatch.setattr(cluster, "propose", disarm_after_two_batches)
    leader.bmc_answer.set()
    await leader.run(23)
    assert (len(failovers), len(cluster.state.vms_on("n2"))) == (16, 16)
