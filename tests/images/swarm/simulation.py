"""A swarm on a simulated network: the real decisions of many nodes, with no bytes and no clock.

Time is in seconds, a rate in pieces a second. A node sends one piece after another, in turn to each
that has asked for some, and receives them one after another. What is said takes `DELAY_SECONDS`,
and news of pieces waits for a short time to go with others, as on a real link.
"""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from blixard.images.ports import FetchOrder
from blixard.images.swarm.contacts import Contacts
from blixard.images.swarm.offers import SuperSeeder
from blixard.images.swarm.pieces import own_share, piece_set
from blixard.images.swarm.planner import RequestPlanner
from blixard.images.swarm.shared import READERS_MAX

DELAY_SECONDS = 0.001
NEWS_SECONDS = 0.2
TICK_SECONDS = 0.5
STALL_SECONDS = 15.0
MOST_KNOWN = 50
"""Others that a node is told of; it hears of more from those who come to it."""
ON_WIRE = 3
"""Pieces that the buffers of one connection hold."""
REST_EVERY_SECONDS = 15.0


@dataclass(kw_only=True)
class Traits:
    """What is special about a node."""

    up: float = 10.0
    down: float = 10.0
    joins_at: float = 0.0
    dies_at: float = float("inf")
    region: int = 0
    lies: bool = False  # says that it has everything, and sends wrong bytes
    stalls_at: float = float("inf")  # sends nothing from then on
    freezes_at: float = float("inf")  # does nothing from then on, and its connections stay
    thaws_at: float = float("inf")
    rests: float = 0.0  # its processor is with others so long out of `REST_EVERY_SECONDS`

    @property
    def ends_well(self) -> bool:
        """Whether it can have the image one day."""
        frozen = self.freezes_at < self.thaws_at == float("inf")
        return self.dies_at == float("inf") and not frozen


@dataclass
class Lane:
    """What goes from one node to another."""

    server: Node
    reader: Node
    queue: deque[int] = field(default_factory=deque)
    told: int = 0
    got_told: int = 0
    turn: int = 0  # when it was last sent to
    on_wire: int = 0
    is_open: bool = True
    has_news_due: bool = False


class Node:
    """One node: the image's holder when it is `whole` from the beginning."""

    def __init__(self, world: World, name: str, traits: Traits, *, whole: bool) -> None:
        self.world = world
        self.name = name
        self.traits = traits
        self.whole = whole
        self.done_at = 0.0 if whole else float("inf")
        self.sent = 0
        self.received = 0
        self.arrived: list[int] = []
        self.offers = SuperSeeder(world.count) if whole else None
        self.planner = RequestPlanner(0 if whole else (1 << world.count) - 1, salt=hash_of(name))
        self.contacts = Contacts((), ())
        self.serves: dict[str, Lane] = {}
        self.takes: dict[str, Lane] = {}
        self.turns = 0
        self.is_sending = False
        self.down_free_at = 0.0

    @property
    def is_up(self) -> bool:
        return self.traits.joins_at <= self.world.now < self.traits.dies_at

    @property
    def frozen_for(self) -> float:
        """For how long it is frozen from now on."""
        frozen = self.traits.freezes_at <= self.world.now < self.traits.thaws_at
        return self.traits.thaws_at - self.world.now if frozen else 0.0

    @property
    def rests_for(self) -> float:
        """How long it does nothing from now on."""
        if self.frozen_for:
            return self.frozen_for
        into = (self.world.now + hash_of(self.name) % 97) % REST_EVERY_SECONDS
        return max(0.0, self.traits.rests - into)


def hash_of(name: str) -> int:
    """A number that is the same in each run."""
    return sum(ord(letter) * 31**at for at, letter in enumerate(name)) % 65521


class World:
    """All nodes, the clock and what is going to happen.

    :param count: the pieces of the image.
    """

    def __init__(self, count: int, seed: int = 0) -> None:
        self.count = count
        self.now = 0.0
        self.crossings = 0  # pieces that went from one region to another
        self.nodes: dict[str, Node] = {}
        self.random = random.Random(seed)
        self._events: list[tuple[float, int, Callable[..., None], tuple[object, ...]]] = []
        self._number = 0

    def add(self, name: str, *, whole: bool = False, **traits: float) -> Node:
        """Put a node in."""
        node = self.nodes[name] = Node(self, name, Traits(**traits), whole=whole)  # type: ignore[arg-type]
        return node

    def run(self, until: float = 1000.0) -> None:
        """Let everybody fetch who has not all of it, until they have."""
        holders = [name for name, node in self.nodes.items() if node.whole]
        others = [name for name, node in self.nodes.items() if not node.whole]
        for name in others:
            node = self.nodes[name]
            met = self.random.sample(others, min(len(others), MOST_KNOWN))
            met = [one for one in met if one != name]
            node.contacts = Contacts(holders, met)
            near = [one for one in self.nodes if self.is_near(node, self.nodes[one])]
            order = FetchOrder(
                sha256="",
                size_bytes=0,
                holders=tuple(holders),
                others=tuple(others),
                near=tuple(near),
            )
            own = own_share(name, order, self.count)
            node.planner = RequestPlanner((1 << self.count) - 1, salt=hash_of(name), own_share=own)
            self.at(node.traits.joins_at, self._tick, node)
        self.left = len([one for one in others if self.nodes[one].traits.ends_well])
        while self._events and self.left and self.now < until:
            self.now, _, action, arguments = heapq.heappop(self._events)
            action(*arguments)

    @staticmethod
    def is_near(one: Node, other: Node) -> bool:
        """Whether two nodes are in one region."""
        return one.traits.region == other.traits.region

    def at(self, when: float, action: Callable[..., None], *arguments: object) -> None:
        """Let something happen."""
        self._number += 1
        heapq.heappush(self._events, (when, self._number, action, arguments))

    # The fetching side, as `fetching.ImageFetch` carries it out.

    def _tick(self, node: Node) -> None:
        if not node.planner.missing or not node.is_up:
            return
        if rest := node.frozen_for:
            self.at(self.now + rest, self._tick, node)
            return
        for name in node.contacts.take_due(self.now):
            self.at(self.now + DELAY_SECONDS, self._meet, node, self.nodes[name])
        for lane in list(node.takes.values()):
            since = node.planner.stalled_since(lane.server.name)
            if since is not None and self.now - since > STALL_SECONDS:
                self._part(lane, "it stalls")
            else:
                self._steer(lane, again=True)
        self.at(self.now + TICK_SECONDS, self._tick, node)

    def _meet(self, node: Node, server: Node) -> None:
        if not server.is_up:
            node.contacts.record_failure(server.name, "it is not there", self.now)
            return
        if len(server.serves) >= READERS_MAX:
            node.contacts.record_failure(server.name, "it serves enough others", self.now)
            return
        lane = node.takes[server.name] = server.serves[node.name] = Lane(server, node)
        node.planner.join(server.name, self.now, is_distant=not self.is_near(node, server))
        if server.offers is not None:
            node.planner.mark_super_seeding(server.name)
            server.offers.join(node.name, self.now)
        elif not node.whole:
            server.contacts.add(node.name)
        self._tell(lane)

    def _part(self, lane: Lane, problem: str) -> None:
        if not lane.is_open:
            return
        lane.is_open = False
        lane.queue.clear()
        del lane.reader.takes[lane.server.name], lane.server.serves[lane.reader.name]
        lane.reader.planner.leave(lane.server.name)
        lane.reader.contacts.record_failure(lane.server.name, problem, self.now)
        if lane.server.offers is not None:
            lane.server.offers.leave(lane.reader.name)

    def _steer(self, lane: Lane, *, again: bool = False) -> None:
        reader, server = lane.reader, lane.server
        if not again and reader.planner.has_enough_requests(server.name):
            return
        asked = reader.planner.next_requests(server.name, self.now, retry_overdue=again)
        got = reader.arrived[lane.got_told :] if server.offers is not None else []
        lane.got_told += len(got)
        if asked or got:
            self.at(self.now + DELAY_SECONDS, self._asked, lane, asked, got)

    def _arrive(self, lane: Lane, piece: int) -> None:
        reader, server = lane.reader, lane.server
        if rest := reader.rests_for:
            self.at(self.now + rest, self._arrive, lane, piece)
            return
        lane.on_wire -= 1
        if not lane.is_open or not reader.is_up:
            return
        reader.received += 1
        self.crossings += not self.is_near(reader, server)
        if server.traits.lies:
            reader.contacts.ban(server.name, "it sent wrong bytes")
            self._part(lane, "it sent wrong bytes")
            return
        reader.contacts.record_success(server.name)
        is_new = reader.planner.missing >> piece & 1
        for name in reader.planner.record_arrival(server.name, piece, self.now):
            if piece in (queue := reader.takes[name].queue):
                queue.remove(piece)
        if is_new:
            reader.arrived.append(piece)
            for other in reader.serves.values():
                if other.reader.planner.missing >> piece & 1:
                    self._plan_news(other)
            if not reader.planner.missing:
                reader.done_at = self.now
                self.left -= 1
                for other in list(reader.takes.values()):
                    self._part(other, "")
                return
        self._steer(lane)
        self._send(server)

    # The serving side, as `serving.ReaderSession` does.

    def _asked(self, lane: Lane, asked: list[int], got: list[int]) -> None:
        if rest := lane.server.frozen_for:
            self.at(self.now + rest, self._asked, lane, asked, got)
            return
        if not lane.is_open:
            return
        lane.queue.extend(asked)
        if lane.server.offers is not None:
            lane.server.offers.record_received(
                lane.reader.name, piece_set(got, self.count), self.now
            )
            self._plan_news(lane)
        self._send(lane.server)

    def _plan_news(self, lane: Lane) -> None:
        if not lane.has_news_due:
            lane.has_news_due = True
            self.at(self.now + NEWS_SECONDS, self._tell, lane)

    def _tell(self, lane: Lane) -> None:
        if rest := lane.server.frozen_for:
            self.at(self.now + rest, self._tell, lane)
            return
        lane.has_news_due = False
        if lane.is_open and lane.server.is_up and (news := self._news(lane)):
            self.at(self.now + DELAY_SECONDS, self._told, lane, news)
        elif lane.is_open and lane.server.offers is not None:
            self._plan_news(lane)

    def _news(self, lane: Lane) -> list[int]:
        server = lane.server
        if server.traits.lies:
            news = [] if lane.told else list(range(self.count))
        elif server.offers is not None:
            return server.offers.next_offers(lane.reader.name, self.now)
        else:
            news = server.arrived[lane.told :]
        lane.told += len(news)
        return news

    def _told(self, lane: Lane, news: list[int]) -> None:
        if rest := lane.reader.frozen_for:
            self.at(self.now + rest, self._told, lane, news)
            return
        if lane.is_open:
            lane.reader.planner.record_offer(lane.server.name, piece_set(news, self.count))
            self._steer(lane)

    def _send(self, server: Node) -> None:
        """Begin to send the next piece, unless one is being sent."""
        if rest := server.rests_for:
            self.at(self.now + rest, self._send, server)
            return
        if server.is_sending or not server.is_up or self.now >= server.traits.stalls_at:
            return
        ready = [lane for lane in server.serves.values() if lane.queue and lane.on_wire < ON_WIRE]
        if not ready:
            return
        lane = min(ready, key=lambda one: one.turn)
        piece = lane.queue.popleft()
        server.turns += 1
        lane.turn = server.turns
        server.sent += 1
        lane.on_wire += 1
        server.is_sending = True
        sent_at = self.now + 1 / server.traits.up
        reader = lane.reader
        reader.down_free_at = max(
            sent_at, max(reader.down_free_at, self.now) + 1 / reader.traits.down
        )
        self.at(sent_at, self._sent, server)
        self.at(reader.down_free_at + DELAY_SECONDS, self._arrive, lane, piece)
        if news := self._news(lane):
            self.at(reader.down_free_at + DELAY_SECONDS, self._told, lane, news)

    def _sent(self, server: Node) -> None:
        server.is_sending = False
        self._send(server)
