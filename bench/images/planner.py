"""CPU cost of a node's transfer planner for 50 GB at 10 Gbit/s in a rollout to 1,000 nodes.

The benchmark runs one node's decisions as its threads would, without transferring data. The node
has the maximum number of neighbors, which announce and deliver pieces. The announcements are
generated beforehand, so that only the planner's CPU time is measured.
"""

from __future__ import annotations

import random
import time
from statistics import median

from bench.report import Progress, Report, Target
from blixard.images.formats.manifest import CHUNK_BYTES, DIGEST_BYTES, Manifest
from blixard.images.swarm.contacts import HOLDER_LINKS_MAX, OTHER_LINKS_MAX, Contacts
from blixard.images.swarm.pieces import PieceLayout, piece_set
from blixard.images.swarm.planner import RequestPlanner

SIZE_BYTES = 50 * 10**9
BYTES_PER_SECOND = 10 * 10**9 / 8
NODES = 1000
ANNOUNCE_SECONDS = 0.1
CPU_SHARE_MAX = 0.05


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs = 3 if quick else 5
    shares = []
    for number in range(runs):
        shares.append(_cpu_seconds(number) / (SIZE_BYTES / BYTES_PER_SECOND))
        progress(f"run {number + 1} of {runs}: {shares[-1]:.2%} of a core")
    pieces = _pieces()
    return Report(
        name="plan",
        runs=runs,
        results={
            "size_gb": SIZE_BYTES / 10**9,
            "piece_bytes": pieces.piece_bytes,
            "pieces": pieces.count,
            "neighbours": HOLDER_LINKS_MAX + OTHER_LINKS_MAX,
            "share_of_a_core_median": median(shares),
            "microseconds_a_piece_median": median(shares)
            * pieces.piece_bytes
            / BYTES_PER_SECOND
            * 1e6,
        },
        targets=(
            Target(
                what="CPU time of one node's planner, as a fraction of a core",
                value=median(shares),
                op="<=",
                target=CPU_SHARE_MAX,
            ),
        ),
    )


def _pieces() -> PieceLayout:
    count = -(-SIZE_BYTES // CHUNK_BYTES)
    digests = bytes(count * DIGEST_BYTES)
    return PieceLayout(
        Manifest(sha256="0" * 64, size_bytes=SIZE_BYTES, chunk_bytes=CHUNK_BYTES, digests=digests)
    )


def _cpu_seconds(seed: int) -> float:
    """Simulate fetching the complete image, and return the planner's CPU seconds."""
    draw = random.Random(seed)
    pieces = _pieces()
    others = [f"node{number}" for number in range(NODES)]
    contacts = Contacts([f"holder{number}" for number in range(HOLDER_LINKS_MAX)], others)
    nodes = contacts.take_due(0.0)
    news = _announcements(pieces.count, nodes, draw)
    spent = time.process_time()
    planner = RequestPlanner((1 << pieces.count) - 1, salt=seed)
    for node in nodes:
        planner.join(node, 0.0)
    ticks = len(news)
    piece_seconds = pieces.piece_bytes / BYTES_PER_SECOND
    now = 0.0
    for tick in range(ticks * 10):
        now = tick * ANNOUNCE_SECONDS
        if tick < ticks:
            for node, announced in zip(nodes, news[tick], strict=True):
                planner.record_offer(node, piece_set(announced, pieces.count))
        _deliver_pieces(planner, nodes, now, piece_seconds)
        contacts.take_due(now)
        if not planner.missing:
            return time.process_time() - spent
    raise AssertionError("the planner omitted some pieces")


def _announcements(count: int, nodes: list[str], rng: random.Random) -> list[list[list[int]]]:
    """Return the pieces that each neighbor announces in each tick.

    Each neighbor eventually announces all pieces, in its own order.
    """
    a_tick = round(ANNOUNCE_SECONDS * BYTES_PER_SECOND * count / SIZE_BYTES)
    orders = []
    for _ in nodes:
        order = list(range(count))
        for start in range(0, count, 20 * a_tick):  # roughly in order, as pieces arrive
            part = order[start : start + 20 * a_tick]
            rng.shuffle(part)
            order[start : start + 20 * a_tick] = part
        orders.append(order)
    return [
        [order[start : start + a_tick] for order in orders] for start in range(0, count, a_tick)
    ]


def _deliver_pieces(
    planner: RequestPlanner, nodes: list[str], now: float, piece_seconds: float
) -> None:
    """Deliver as many pieces as the link carries in one tick, round-robin from the neighbors."""
    room = round(ANNOUNCE_SECONDS / piece_seconds)
    for node in nodes:
        planner.stalled_since(node)
        planner.next_requests(node, now, retry_overdue=True)
    while room > 0 and any(planner.neighbours[node].requested_at for node in nodes):
        for node in nodes:
            if room > 0 and (asked := planner.neighbours[node].requested_at):
                planner.record_arrival(node, next(iter(asked)), now + ANNOUNCE_SECONDS)
                planner.next_requests(node, now + ANNOUNCE_SECONDS)
                room -= 1
