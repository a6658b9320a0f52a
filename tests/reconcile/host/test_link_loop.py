"""What a node reports about its links, and how many probes that takes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.host.link_probes import ProbeResult
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import OLDEST_SERVED_LEVEL
from blixard.model.replicated.health import LinkFault, LinkRole
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import GetNodeObservationsRequest, NodeObservations
from blixard.reconcile.host import link_loop
from blixard.reconcile.host.link_loop import LinkLoop, LinkPorts
from blixard.reconcile.host.links import CLEAN_ROUNDS, ROTATING_PEERS, SUSPECTS_MAX
from tests.support.clusters.ha_model import HaCluster


class Site(HaCluster):
    """The voters n1 to n3 and agents, each with the addresses ``a-NAME:1`` and ``b-NAME:1``."""

    def __init__(self, size: int = 3) -> None:
        super().__init__(size)
        members = self.state.members
        for name, member in self.state.members.items():
            role = MemberRole.VOTER if member.id <= 3 else MemberRole.AGENT
            addresses = {"address": f"a-{name}:1", "standby_addresses": (f"b-{name}:1",)}
            members = members.insert(name, replace(member, role=role, **addresses))
        self.state = replace(self.state, members=members)
        self.dead_addresses: set[str] = set()
        self.silent: set[str] = set()
        """The peers that do not answer n1. Those in `down` answer nobody."""
        self.results: Callable[[int], dict[str, ProbeResult]] = lambda number: {}
        """Further results of a round, by address."""
        self.passes_tcp = True
        self.tcp_checks: list[str] = []
        self.faults: list[tuple[LinkFault, ...]] = []
        self.rounds: list[set[str]] = []
        self.reports: list[tuple[list[str], tuple[str, ...]]] = []

    async def measure(self, rounds: int, *, lossy_rounds: Collection[int] | None = None) -> None:
        """Run the loop of n1. `dead_addresses` applies to the `lossy_rounds`, by default to all."""
        finished = asyncio.Event()

        async def probe(addresses: Collection[str], _: Collection[str]) -> dict[str, ProbeResult]:
            if (number := len(self.rounds)) == rounds:
                finished.set()
                await asyncio.Future()
            self.rounds.append(set(addresses))
            dead = self.dead_addresses if lossy_rounds is None or number in lossy_rounds else ()
            results = {address: ProbeResult(address not in dead) for address in addresses}
            return results | self.results(number)

        async def passes_full_segment(address: str) -> bool:
            self.tcp_checks.append(address)
            return self.passes_tcp

        async def call_peer(node: str, request: Value) -> Value:
            if node in self.silent | self.down:
                raise BlixardError(Code.UNAVAILABLE, "no answer")
            probed = request.probed_node if isinstance(request, GetNodeObservationsRequest) else ""
            return NodeObservations(reaches_probed_node=probed not in self.down, migration_port=4)

        def on_change(faults: tuple[LinkFault, ...], cut: tuple[str, ...]) -> None:
            self.faults.append(faults)
            self.reports.append(([fault.address for fault in faults], cut))

        ports = LinkPorts(
            node="n1",
            state=lambda: self.state,
            probe=probe,
            passes_full_segment=passes_full_segment,
            call_peer=call_peer,
            on_change=on_change,
        )
        task = spawn(LinkLoop(ports).run(), name="links", on_failure=lambda _: finished.set())
        await finished.wait()
        await cancel_and_wait(task)
        assert len(self.rounds) == rounds


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(link_loop, "ROUND_SECONDS", 0.0)


async def test_standby_and_migration_links_are_reported_after_two_rounds() -> None:
    site = Site()
    site.report_health("n3", migration_address="m-n3:4")
    site.dead_addresses = {"b-n2:1", "m-n3:4"}
    await site.measure(12, lossy_rounds=(0, 2, 5, 6, 8))
    assert site.reports == [(["b-n2:1", "m-n3:4"], ()), ([], ())]


@pytest.mark.parametrize(
    ("peer", "reports"),
    [("silent", [(["a-n2:1", "b-n2:1"], ("n2",))]), ("down", []), ("behind a firewall", [])],
)
async def test_link_is_cut_only_if_another_voter_reaches_the_silent_peer(
    peer: str, reports: list[object]
) -> None:
    site = Site()
    site.dead_addresses = {"a-n2:1", "b-n2:1"}
    {"silent": site.silent, "down": site.down}.get(peer, set()).add("n2")
    await site.measure(4)
    assert site.reports == reports


async def test_varying_loss_is_one_report_and_never_blames_the_mtu() -> None:
    site, percents = Site(), [30, 0, 0, 50, 40, 62, 0, 0, 45, 28, *[0] * (CLEAN_ROUNDS + 1)]
    site.passes_tcp = False
    site.results = lambda number: {
        "a-n2:1": ProbeResult(lost_bytes=1500 * (4 < number < 9), loss_percent=percents[number])
    }
    await site.measure(len(percents))
    assert site.faults == [(LinkFault("n2", "a-n2:1", LinkRole.PREFERRED, loss_percent=50),), ()]


async def test_loss_is_not_reported_to_nodes_of_the_last_release() -> None:
    site = Site()
    site.state = replace(site.state, level=OLDEST_SERVED_LEVEL)
    site.results = lambda _: {"a-n2:1": ProbeResult(loss_percent=50)}
    await site.measure(4)
    assert not site.faults


@pytest.mark.parametrize(
    ("passes_tcp", "interval", "checks"), [(True, 600, 1), (True, 0, 4), (False, 600, 4)]
)
async def test_lost_large_echoes_are_a_fault_only_if_tcp_fails_too(
    monkeypatch: pytest.MonkeyPatch, passes_tcp: bool, interval: int, checks: int
) -> None:
    monkeypatch.setattr(link_loop, "SEGMENT_CHECK_SECONDS", interval)
    site = Site()
    site.passes_tcp = passes_tcp
    site.results = lambda _: {"a-n2:1": ProbeResult(lost_bytes=9000)}
    await site.measure(4)
    assert site.reports == ([] if passes_tcp else [(["a-n2:1"], ())])
    assert site.tcp_checks == ["a-n2:4"] * checks


async def test_cost_of_a_round_does_not_grow_with_100_agents() -> None:
    site = Site(103)
    await site.measure(50)
    assert {len(addresses) for addresses in site.rounds} == {2 * (2 + ROTATING_PEERS)}
    assert len(set().union(*site.rounds)) == 2 * 102
    assert not site.reports


async def test_failed_switch_causes_few_and_small_reports_with_100_agents() -> None:
    site = Site(103)
    site.dead_addresses = {f"b-{name}:1" for name in site.names}
    await site.measure(50)
    assert len(site.reports) == SUSPECTS_MAX // ROTATING_PEERS
    assert len(site.reports[-1][0]) == 2 + SUSPECTS_MAX
