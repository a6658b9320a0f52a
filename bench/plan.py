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
from blixard.images.swarm.contacts import MOST_HOLDERS, MOST_OTHERS, Contacts
from blixard.images.swarm.pieces import Pieces, set_of
from blixard.images.swarm.planner import Planner

SIZE_BYTES = 50 * 10**9
BYTES_PER_SECOND = 10 * 10**9 / 8
NODES = 1000
NEWS_SECONDS = 0.1
SHARE_MAX = 0.05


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
            "piece_bytes": pieces.bytes,
            "pieces": pieces.count,
            "neighbours": MOST_HOLDERS + MOST_OTHERS,
            "share_of_a_core_median": median(shares),
            "microseconds_a_piece_median": median(shares) * pieces.bytes / BYTES_PER_SECOND * 1e6,
        },
        targets=(
            Target(
                what="CPU time of one node's planner, as a fraction of a core",
                value=median(shares),
                op="<=",
                target=SHARE_MAX,
            ),
        ),
    )


def _pieces() -> Pieces:
    count = -(-SIZE_BYTES // CHUNK_BYTES)
    digests = bytes(count * DIGEST_BYTES)
    return Pieces(
        Manifest(sha256="0" * 64, size_bytes=SIZE_BYTES, chunk_bytes=CHUNK_BYTES, digests=digests)
    )


def _cpu_seconds(seed: int) -> float:
    """Simulate fetching the complete image, and return the planner's CPU seconds."""
    draw = random.Random(seed)
    pieces = _pieces()
    others = [f"node{number}" for number in range(NODES)]
    contacts = Contacts([f"holder{number}" for number in range(MOST_HOLDERS)], others)
    nodes = contacts.due(0.0)
    news = _news(pieces.count, nodes, draw)
    spent = time.process_time()
    planner = Planner((1 << pieces.count) - 1, salt=seed)
    for node in nodes:
        planner.join(node, 0.0)
    ticks = len(news)
    piece_seconds = pieces.bytes / BYTES_PER_SECOND
    now = 0.0
    for tick in range(ticks * 10):
        now = tick * NEWS_SECONDS
        if tick < ticks:
            for node, announced in zip(nodes, news[tick], strict=True):
                planner.offered(node, set_of(announced, pieces.count))
        _take(planner, nodes, now, piece_seconds)
        contacts.due(now)
        if not planner.missing:
            return time.process_time() - spent
    raise AssertionError("the planner omitted some pieces")


def _news(count: int, nodes: list[str], draw: random.Random) -> list[list[list[int]]]:
    """Return the pieces that each neighbor announces in each tick.

    Each neighbor eventually announces all pieces, in its own order.
    """
    a_tick = round(NEWS_SECONDS * BYTES_PER_SECOND * count / SIZE_BYTES)
    orders = []
    for _ in nodes:
        order = list(range(count))
        for start in range(0, count, 20 * a_tick):  # roughly in order, as pieces arrive
            part = order[start : start + 20 * a_tick]
            draw.shuffle(part)
            order[start : start + 20 * a_tick] = part
        orders.append(order)
    return [
        [order[start : start + a_tick] for order in orders] for start in range(0, count, a_tick)
    ]


def _take(planner: Planner, nodes: list[str], now: float, piece_seconds: float) -> None:
    """Deliver as many pieces as the link carries in one tick, round-robin from the neighbors."""
    room = round(NEWS_SECONDS / piece_seconds)
    for node in nodes:
        planner.silent_since(node)
        planner.ask(node, now, again=True)
    while room > 0 and any(planner.neighbours[node].asked for node in nodes):
        for node in nodes:
            if room > 0 and (asked := planner.neighbours[node].asked):
                planner.arrived(node, next(iter(asked)), now + NEWS_SECONDS)
                planner.ask(node, now + NEWS_SECONDS)
                room -= 1
