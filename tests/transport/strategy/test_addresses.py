"""The selection among a node's addresses, in virtual time."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any, cast

from blixard.hypervisor.host.link_probes import LOSS_HANDSHAKES
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.transport.address_book import AddressBook
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.addresses import CHECK_SECONDS, RETURN_SECONDS, AddressSelector
from blixard.transport.strategy.circuit import BACKOFF_SECONDS_MAX
from tests.support.simulation.loop import VirtualLoop

FIRST, SECOND, THIRD = "first:7002", "second:7002", "third:7002"
NODE = 2


class Peer:
    """A node that does not answer at the addresses in `down`, nor at all until `busy_until`."""

    def __init__(self) -> None:
        self.standby: tuple[str, ...] = (SECOND, THIRD)
        self.down: set[str] = set()
        self.busy_until = 0.0
        self.loss: dict[str, int] = {}
        """The percentage of the packets that each address loses in each direction."""
        self.random = random.Random(1)
        self.probed: list[str] = []
        self.switches: list[tuple[str, bool]] = []
        self.book = AddressBook(lambda _: FIRST, lambda _: self.standby)
        self.selector = AddressSelector(
            self.book,
            lambda _, address: cast(Endpoint, _Endpoint(self, address)),
            name_of=str,
            measure_loss=self._measure_loss,
        )
        self.selector.on_switch.append(
            lambda member, has_failed: self.switches.append((self.book.find(member), has_failed))
        )

    def loses_round_trip(self, address: str) -> bool:
        return any(100 * self.random.random() < self.loss.get(address, 0) for _ in range(2))

    async def _measure_loss(self, address: str) -> int:
        lost = sum(self.loses_round_trip(address) for _ in range(LOSS_HANDSHAKES))
        await asyncio.sleep(0.7 if lost else 0.2)
        return 100 if address in self.down else 100 * lost // LOSS_HANDSHAKES

    async def use_for(self, seconds: float) -> str:
        """Send heartbeats for this long, and return the address in use at the end."""
        for _ in range(round(seconds * 10)):
            self.selector.use(NODE)
            await asyncio.sleep(0.1)
        return self.book.find(NODE)


class _Endpoint:
    def __init__(self, peer: Peer, address: str) -> None:
        self._peer, self._address = peer, address

    async def unary(self, method: object, request: Value, **options: Any) -> Value:
        peer = self._peer
        peer.probed.append(self._address)
        if self._address in peer.down:
            await asyncio.sleep(options["timeout"])
            raise BlixardError(Code.DEADLINE_EXCEEDED, "no answer")
        # The preferred address is the slowest.
        delay = 0.05 if self._address == FIRST else 0.001
        while peer.loses_round_trip(self._address) and delay < options["timeout"]:
            delay = 2 * delay + 0.2  # TCP's retransmissions
        await asyncio.sleep(max(0.0, peer.busy_until - asyncio.get_running_loop().time()) + delay)
        return request


def in_virtual_time(test: Callable[[Peer], Awaitable[None]]) -> Callable[[], None]:
    async def run() -> None:
        peer = Peer()
        await test(peer)
        await peer.selector.close()

    @wraps(test, assigned=("__name__", "__doc__"))
    def wrapper() -> None:
        VirtualLoop().run_until_complete(run())

    del wrapper.__wrapped__  # pytest would take the test's parameter for a fixture
    return wrapper


@in_virtual_time
async def test_node_with_one_address_is_never_probed(peer: Peer) -> None:
    peer.standby = ()
    await peer.use_for(10)
    await peer.selector.verify(NODE, max_age=0.0, timeout_seconds=None)
    assert peer.probed == []


@in_virtual_time
async def test_only_the_address_in_use_is_probed_and_only_while_it_is_used(peer: Peer) -> None:
    await peer.use_for(5 * CHECK_SECONDS)
    await asyncio.sleep(600)
    assert peer.probed == [FIRST] * 5


@in_virtual_time
async def test_standby_addresses_are_used_in_order_and_left_again(peer: Peer) -> None:
    await peer.use_for(1)
    peer.down = {FIRST}
    assert await peer.use_for(CHECK_SECONDS + 3) == SECOND
    assert peer.book.standby_addresses_in_use() == {NODE: SECOND}
    peer.down = {FIRST, SECOND}
    assert await peer.use_for(CHECK_SECONDS + 5) == THIRD
    await peer.use_for(300)
    peer.down = set()
    assert await peer.use_for(RETURN_SECONDS - 1) == THIRD
    assert await peer.use_for(BACKOFF_SECONDS_MAX + 4 * CHECK_SECONDS) == FIRST
    assert peer.switches[:2] == [(SECOND, True), (THIRD, True)]
    assert peer.switches[-1] == (FIRST, False)
    assert peer.book.standby_addresses_in_use() == {}


@in_virtual_time
async def test_flapping_address_causes_one_switch(peer: Peer) -> None:
    for _ in range(10):
        peer.down = {FIRST}
        await peer.use_for(10)
        peer.down = set()
        await peer.use_for(RETURN_SECONDS - 5)
    assert peer.switches == [(SECOND, True)]


@in_virtual_time
async def test_lossy_address_is_left_once_and_used_again_after_its_repair(peer: Peer) -> None:
    for percent in (15, 30, 50):
        peer.switches.clear()
        peer.loss = {FIRST: percent}
        assert await peer.use_for(30) == SECOND
        await peer.use_for(270)
        assert peer.switches == [(SECOND, True)]
        peer.loss = {}
        assert await peer.use_for(6 * RETURN_SECONDS) == FIRST


@in_virtual_time
async def test_recurring_loss_lengthens_the_wait_for_a_return(peer: Peer) -> None:
    for _ in range(8):
        peer.loss = {FIRST: 15}
        await peer.use_for(30)
        peer.loss = {}
        await peer.use_for(3 * RETURN_SECONDS)
    assert peer.switches.count((SECOND, True)) <= 3


@in_virtual_time
async def test_lossy_address_is_left_only_for_a_better_one(peer: Peer) -> None:
    peer.loss, peer.down = {FIRST: 8, SECOND: 15}, {THIRD}
    assert await peer.use_for(120) == FIRST
    assert peer.switches == []
    peer.loss[FIRST], peer.down = 15, set()
    assert await peer.use_for(30) == THIRD


@in_virtual_time
async def test_recovered_address_is_used_at_once_if_the_standby_address_fails(peer: Peer) -> None:
    peer.down = {FIRST}
    await peer.use_for(300)
    peer.down = {SECOND, THIRD}
    assert await peer.use_for(10) == FIRST


@in_virtual_time
async def test_busy_or_dead_node_causes_no_switch(peer: Peer) -> None:
    for tenths in range(5, 45, 3):
        peer.busy_until = asyncio.get_running_loop().time() + tenths / 10
        await peer.use_for(10)
    peer.down = {FIRST, SECOND, THIRD}
    await peer.use_for(60)
    assert peer.switches == []


@in_virtual_time
async def test_answer_between_two_stalls_causes_no_switch(peer: Peer) -> None:
    now = asyncio.get_running_loop().time
    for seconds in (1.5, 4.0):
        peer.busy_until = now() + seconds
        await peer.selector.verify(NODE, max_age=0.0, timeout_seconds=None)
        await asyncio.sleep(0.1)
    assert peer.switches == []


@in_virtual_time
async def test_first_call_waits_for_a_working_address(peer: Peer) -> None:
    peer.down = {FIRST}
    await peer.selector.verify(NODE, max_age=5.0, timeout_seconds=None)
    assert peer.book.find(NODE) == SECOND


@in_virtual_time
async def test_removed_standby_address_is_no_longer_used(peer: Peer) -> None:
    peer.down = {FIRST}
    assert await peer.use_for(5) == SECOND
    peer.standby = (THIRD,)
    assert peer.book.find(NODE) == FIRST
    assert await peer.use_for(10) == THIRD


@in_virtual_time
async def test_announced_preferred_address_does_not_undo_the_selection(peer: Peer) -> None:
    peer.down = {FIRST}
    await peer.use_for(5)
    peer.book.record_announced(NODE, FIRST)
    peer.book.record_reached(NODE, SECOND)
    assert peer.book.find(NODE) == SECOND
    assert peer.book.unregistered_addresses() == {}
