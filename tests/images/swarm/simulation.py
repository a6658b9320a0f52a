"""A swarm on a simulated network: the real planning code of many nodes, without data or a clock.

Times are in seconds, and rates in pieces per second. A node sends one piece at a time, round robin
to the nodes that requested pieces, and receives one piece at a time. A message takes
`DELAY_SECONDS`. Announcements of new pieces are batched briefly, as on a real link.
"""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from msgspec.structs import replace

from blixard.images.ports import FetchOrder
from blixard.images.swarm.contacts import Contacts
from blixard.images.swarm.fetching import DISTANT_STALL_SECONDS, STALL_SECONDS
from blixard.images.swarm.offers import SuperSeeder
from blixard.images.swarm.pieces import piece_set
from blixard.images.swarm.planner import RequestPlanner
from blixard.images.swarm.regions import RegionPlan, locality_of
from blixard.images.swarm.shared import READERS_MAX, SUPER_SEEDED

DELAY_SECONDS = 0.001
ANNOUNCE_SECONDS = 0.2
TICK_SECONDS = 0.5
INITIAL_PEERS = 50
"""The number of peers that a node knows initially. It learns of more when they connect."""
MAX_IN_FLIGHT = 3
"""The number of pieces that the buffers of one connection hold."""
REST_EVERY_SECONDS = 15.0


@dataclass(kw_only=True)
class Traits:
    """The bandwidth, location and faults of a node."""

    up: float = 10.0
    down: float = 10.0
    joins_at: float = 0.0
    dies_at: float = float("inf")
    region: int = 0
    lies: bool = False  # announces all pieces, and sends corrupt data
    stalls_at: float = float("inf")  # sends nothing from then on
    freezes_at: float = float("inf")  # does nothing from then on, but keeps its connections
    thaws_at: float = float("inf")
    rests: float = 0.0  # seconds without CPU time in each `REST_EVERY_SECONDS`

    @property
    def can_finish(self) -> bool:
        """Whether the node can ever complete the download."""
        frozen = self.freezes_at < self.thaws_at == float("inf")
        return self.dies_at == float("inf") and not frozen


@dataclass
class Channel:
    """The connection over which one node serves another."""

    server: Node
    reader: Node
    queue: deque[int] = field(default_factory=deque)
    announced: int = 0
    acknowledged: int = 0
    turn: int = 0  # the server's turn at the last send
    in_flight: int = 0
    is_open: bool = True
    announcement_due: bool = False
    offers: SuperSeeder | None = None  # the server's, if it super-seeds this reader


class Node:
    """A node. If `is_seed` is true, the node has the complete image from the start."""

    def __init__(self, world: World, name: str, traits: Traits, *, is_seed: bool) -> None:
        self.world = world
        self.name = name
        self.traits = traits
        self.is_seed = is_seed
        self.done_at = 0.0 if is_seed else float("inf")
        self.sent = 0
        self.received = 0
        self.arrived: list[int] = list(range(world.count)) if is_seed else []
        self.offers = {group: SuperSeeder(world.count) for group in SUPER_SEEDED}
        self.order = FetchOrder(sha256="", size_bytes=0, holders=())
        self.planner = RequestPlanner(0 if is_seed else (1 << world.count) - 1, salt=hash_of(name))
        self.contacts = Contacts((), ())
        self.serves: dict[str, Channel] = {}
        self.sources: dict[str, Channel] = {}
        self.turns = 0
        self.is_sending = False
        self.down_free_at = 0.0

    @property
    def is_up(self) -> bool:
        return self.traits.joins_at <= self.world.now < self.traits.dies_at

    @property
    def frozen_for(self) -> float:
        """The remaining time for which the node is frozen."""
        frozen = self.traits.freezes_at <= self.world.now < self.traits.thaws_at
        return self.traits.thaws_at - self.world.now if frozen else 0.0

    @property
    def rests_for(self) -> float:
        """The remaining time for which the node is frozen or has no CPU."""
        if self.frozen_for:
            return self.frozen_for
        into = (self.world.now + hash_of(self.name) % 97) % REST_EVERY_SECONDS
        return max(0.0, self.traits.rests - into)


def hash_of(name: str) -> int:
    """Return a hash that, unlike `hash`, is the same in each run."""
    return sum(ord(letter) * 31**at for at, letter in enumerate(name)) % 65521


class World:
    """All nodes, the simulated clock and the event queue.

    :param count: the number of pieces in the image.
    """

    def __init__(self, count: int, seed: int = 0) -> None:
        self.count = count
        self.now = 0.0
        self.crossings = 0  # pieces that went from one region to another
        self.region_link_rate = float("inf")  # of the one link that all regions share
        self._region_link_free_at = 0.0
        self.nodes: dict[str, Node] = {}
        self.random = random.Random(seed)
        self._events: list[tuple[float, int, Callable[..., None], tuple[object, ...]]] = []
        self._number = 0

    def add(self, name: str, *, is_seed: bool = False, **traits: float) -> Node:
        """Add a node."""
        node = self.nodes[name] = Node(self, name, Traits(**traits), is_seed=is_seed)  # type: ignore[arg-type]
        return node

    def run(self, until: float = 1000.0) -> None:
        """Run until every node that can complete the download has done so."""
        holders = [name for name, node in self.nodes.items() if node.is_seed]
        others = [name for name, node in self.nodes.items() if not node.is_seed]
        for name in others:
            node = self.nodes[name]
            peers = self.random.sample(others, min(len(others), INITIAL_PEERS))
            peers = [peer for peer in peers if peer != name]
            near = [
                peer for peer in self.nodes if peer != name and self.is_near(node, self.nodes[peer])
            ]
            order = node.order = FetchOrder(
                sha256="",
                size_bytes=0,
                holders=tuple(holders),
                others=tuple(others),
                near=tuple(near),
                distant=tuple(sorted(self.nodes.keys() - {name, *near})),
            )
            node.contacts = Contacts.from_order(
                name, replace(order, others=tuple(peers)), node.traits.joins_at
            )
            region = RegionPlan.from_order(name, order, self.count)
            node.planner = RequestPlanner((1 << self.count) - 1, salt=hash_of(name), region=region)
            self.at(node.traits.joins_at, self._tick, node)
        self.left = len([name for name in others if self.nodes[name].traits.can_finish])
        while self._events and self.left and self.now < until:
            self.now, _, action, arguments = heapq.heappop(self._events)
            action(*arguments)

    @staticmethod
    def is_near(node: Node, other: Node) -> bool:
        """Whether two nodes are in one region."""
        return node.traits.region == other.traits.region

    def at(self, when: float, action: Callable[..., None], *arguments: object) -> None:
        """Schedule an action."""
        self._number += 1
        heapq.heappush(self._events, (when, self._number, action, arguments))

    # The fetching side, modelled on `fetching.ImageFetch`.

    def _tick(self, node: Node) -> None:
        if not node.planner.missing or not node.is_up:
            return
        if rest := node.frozen_for:
            self.at(self.now + rest, self._tick, node)
            return
        for name in node.contacts.take_due(self.now):
            self.at(self.now + DELAY_SECONDS, self._connect, node, self.nodes[name])
        for channel in list(node.sources.values()):
            since = node.planner.stalled_since(channel.server.name)
            limit = STALL_SECONDS if self.is_near(node, channel.server) else DISTANT_STALL_SECONDS
            if since is not None and self.now - since > limit:
                self._disconnect(channel, "it stalls")
            else:
                self._request_more(channel, again=True)
        self.at(self.now + TICK_SECONDS, self._tick, node)

    def _connect(self, node: Node, server: Node) -> None:
        if not server.is_up:
            node.contacts.record_failure(server.name, "the peer is down", self.now)
            return
        if len(server.serves) >= READERS_MAX:
            node.contacts.record_failure(server.name, "it serves enough others", self.now)
            return
        channel = node.sources[server.name] = server.serves[node.name] = Channel(server, node)
        is_distant = not self.is_near(node, server)
        node.planner.join(server.name, self.now, is_distant=is_distant, is_holder=server.is_seed)
        locality = locality_of(server.name, node.order)
        if server.is_seed and (offers := server.offers.get(locality)) is not None:
            channel.offers = offers
            node.planner.mark_super_seeding(server.name, self.now)
            channel.offers.join(node.name, self.now)
        elif not server.is_seed:
            server.contacts.add(node.name)
        self._announce(channel)

    def _disconnect(self, channel: Channel, problem: str) -> None:
        if not channel.is_open:
            return
        channel.is_open = False
        channel.queue.clear()
        del channel.reader.sources[channel.server.name], channel.server.serves[channel.reader.name]
        channel.reader.planner.leave(channel.server.name)
        channel.reader.contacts.record_failure(channel.server.name, problem, self.now)
        if channel.offers is not None:
            channel.offers.leave(channel.reader.name)

    def _request_more(self, channel: Channel, *, again: bool = False) -> None:
        reader, server = channel.reader, channel.server
        if not again and reader.planner.has_enough_requests(server.name):
            return
        requested = reader.planner.next_requests(server.name, self.now, retry_overdue=again)
        received_pieces = (
            reader.arrived[channel.acknowledged :] if channel.offers is not None else []
        )
        channel.acknowledged += len(received_pieces)
        if requested or received_pieces:
            self.at(self.now + DELAY_SECONDS, self._on_request, channel, requested, received_pieces)

        if requested and not self.is_near(reader, server):
            for other in reader.serves.values():
                if self.is_near(reader, other.reader):
                    self.at(self.now + ANNOUNCE_SECONDS, self._on_claims, other.reader, requested)

    def _on_claims(self, node: Node, pieces: list[int]) -> None:
        node.planner.region.record_claims(piece_set(pieces, self.count), self.now)

    def _arrive(self, channel: Channel, piece: int) -> None:
        reader, server = channel.reader, channel.server
        if rest := reader.rests_for:
            self.at(self.now + rest, self._arrive, channel, piece)
            return
        channel.in_flight -= 1
        if not channel.is_open or not reader.is_up:
            return
        reader.received += 1
        self.crossings += not self.is_near(reader, server)
        if server.traits.lies:
            reader.contacts.ban(server.name, "the peer sent corrupt data")
            self._disconnect(channel, "the peer sent corrupt data")
            return
        reader.contacts.record_success(server.name)
        is_new = reader.planner.missing >> piece & 1
        for name in reader.planner.record_arrival(server.name, piece, self.now):
            if piece in (queue := reader.sources[name].queue):
                queue.remove(piece)
        if is_new:
            reader.arrived.append(piece)
            for other in reader.serves.values():
                if other.reader.planner.missing >> piece & 1:
                    self._schedule_announcement(other)
            if not reader.planner.missing:
                reader.done_at = self.now
                self.left -= reader.traits.can_finish
                for other in list(reader.sources.values()):
                    self._disconnect(other, "")
                return
        self._request_more(channel)
        self._send(server)

    # The serving side, modelled on `serving.ReaderSession`.

    def _on_request(
        self, channel: Channel, requested: list[int], received_pieces: list[int]
    ) -> None:
        if rest := channel.server.frozen_for:
            self.at(self.now + rest, self._on_request, channel, requested, received_pieces)
            return
        if not channel.is_open:
            return
        channel.queue.extend(requested)
        if channel.offers is not None:
            channel.offers.record_received(
                channel.reader.name, piece_set(received_pieces, self.count), self.now
            )
            self._schedule_announcement(channel)
        self._send(channel.server)

    def _schedule_announcement(self, channel: Channel) -> None:
        if not channel.announcement_due:
            channel.announcement_due = True
            self.at(self.now + ANNOUNCE_SECONDS, self._announce, channel)

    def _announce(self, channel: Channel) -> None:
        if rest := channel.server.frozen_for:
            self.at(self.now + rest, self._announce, channel)
            return
        channel.announcement_due = False
        if channel.is_open and channel.server.is_up and (pieces := self._new_pieces(channel)):
            self.at(self.now + DELAY_SECONDS, self._on_announcement, channel, pieces)
        elif channel.is_open and channel.offers is not None:
            self._schedule_announcement(channel)

    def _new_pieces(self, channel: Channel) -> list[int]:
        server = channel.server
        if server.traits.lies:
            pieces = [] if channel.announced else list(range(self.count))
        elif channel.offers is not None:
            return channel.offers.next_offers(channel.reader.name, self.now)
        else:
            pieces = server.arrived[channel.announced :]
        channel.announced += len(pieces)
        return pieces

    def _on_announcement(self, channel: Channel, pieces: list[int]) -> None:
        if rest := channel.reader.frozen_for:
            self.at(self.now + rest, self._on_announcement, channel, pieces)
            return
        if channel.is_open:
            channel.reader.planner.record_offer(channel.server.name, piece_set(pieces, self.count))
            self._request_more(channel)

    def _send(self, server: Node) -> None:
        """Begin to send the next piece, unless one is being sent."""
        if rest := server.rests_for:
            self.at(self.now + rest, self._send, server)
            return
        if server.is_sending or not server.is_up or self.now >= server.traits.stalls_at:
            return
        ready = [
            channel
            for channel in server.serves.values()
            if channel.queue and channel.in_flight < MAX_IN_FLIGHT
        ]
        if not ready:
            return
        channel = min(ready, key=lambda candidate: candidate.turn)
        piece = channel.queue.popleft()
        server.turns += 1
        channel.turn = server.turns
        server.sent += 1
        channel.in_flight += 1
        server.is_sending = True
        sent_at = self.now + 1 / server.traits.up
        self.at(sent_at, self._sent, server)
        pieces = self._new_pieces(channel)
        if self.is_near(server, channel.reader) or self.region_link_rate == float("inf"):
            self._receive(channel, piece, pieces, sent_at)
        else:
            crossed_at = max(self._region_link_free_at, self.now) + 1 / self.region_link_rate
            self._region_link_free_at = crossed_at
            self.at(crossed_at, self._receive, channel, piece, pieces, sent_at)

    def _receive(self, channel: Channel, piece: int, announced: list[int], sent_at: float) -> None:
        reader = channel.reader
        reader.down_free_at = max(
            sent_at, max(reader.down_free_at, self.now) + 1 / reader.traits.down
        )
        self.at(reader.down_free_at + DELAY_SECONDS, self._arrive, channel, piece)
        if announced:
            self.at(reader.down_free_at + DELAY_SECONDS, self._on_announcement, channel, announced)

    def _sent(self, server: Node) -> None:
        server.is_sending = False
        self._send(server)
