"""The order in which single chunks are requested for a guest."""

from __future__ import annotations

import pytest

from blixard.images.formats.manifest import CHUNK_BYTES, DIGEST_BYTES, Manifest
from blixard.images.swarm import demand
from blixard.images.swarm.demand import DemandPlanner
from blixard.images.swarm.pieces import PieceLayout
from blixard.images.swarm.planner import NeighbourState
from blixard.images.swarm.trace_sharing import WAIT_SECONDS, TraceSharing

CHUNKS = 8192
LAYOUT = PieceLayout(
    Manifest(
        sha256="",
        size_bytes=CHUNKS * CHUNK_BYTES,
        chunk_bytes=CHUNK_BYTES,
        digests=bytes(CHUNKS * DIGEST_BYTES),
    )
)


class Fetch:
    """A planner with one holder, `a`."""

    def __init__(self, node: str = "local") -> None:
        self.present: set[int] = set()
        self.sharing = TraceSharing(node, LAYOUT)
        self.planner = DemandPlanner(LAYOUT, self.sharing, self.present.__contains__, 0.0)
        self.neighbours: dict[str, NeighbourState] = {}
        self.join("a")

    def join(self, node: str, pieces: int | None = None, *, is_distant: bool = False) -> None:
        state = NeighbourState(0.0, is_distant=is_distant, is_holder=pieces is None)
        state.is_super_seeding, state.available_pieces = pieces is None, pieces or 0
        self.neighbours[node] = state

    def requests(self, now: float = 0.0) -> list[tuple[str, int]]:
        """Return the node and the chunk of each request that is due."""
        return [
            (request.node, chunk)
            for request in self.planner.next_requests(self.neighbours, now)
            for chunk in LAYOUT.selected_chunks(request.piece, request.chunks)
        ]


def test_read_comes_before_read_ahead_and_the_trace_and_nothing_is_requested_twice() -> None:
    fetch = Fetch()
    fetch.planner.prefetch([500, 101, CHUNKS, 9])
    fetch.planner.record_read(range(100, 101), 0.0)
    prefetched = [("a", chunk) for chunk in (101, 102, 500, 9)]
    assert fetch.requests() == [("a", 100), *prefetched]
    fetch.planner.record_read(range(500, 501), 0.0)
    assert fetch.requests() == [("a", 501), ("a", 502)]


def test_trace_is_requested_in_a_small_window() -> None:
    fetch, window = Fetch(), demand.PREFETCH_CHUNKS_MAX
    fetch.planner.prefetch(range(1000))
    assert [chunk for _, chunk in fetch.requests()] == list(range(window))
    fetch.present |= {0, 1, window}
    assert fetch.requests() == []
    fetch.present |= set(range(window // 2))
    assert [chunk for _, chunk in fetch.requests()] == [window + 1 + n for n in range(window // 2)]


def test_nodes_that_boot_together_fetch_each_traced_chunk_from_the_holder_once() -> None:
    trace, fetches = range(0, 3000, 3), {node: Fetch(node) for node in "uvwxyz"}
    for node, fetch in fetches.items():
        fetch.planner.prefetch(trace)
        for peer in fetches.keys() - {node}:
            fetch.join(peer, 0)
            fetch.sharing.record_offer(peer, (), 0.0)
    from_holder = []
    for _ in trace:
        for node, fetch in fetches.items():
            for source, chunk in fetch.requests():
                assert source == "a" or chunk in fetches[source].present
                from_holder += [chunk] * (source == "a")
                fetch.present.add(chunk)
                piece, position = divmod(chunk, LAYOUT.chunks_per_piece)
                for peer in fetches.keys() - {node}:
                    fetches[peer].sharing.record_offer(node, [(piece, 1 << position)], 0.0)
    assert all(fetch.present == set(trace) for fetch in fetches.values())
    assert sorted(from_holder) == list(trace)


def test_chunk_left_to_a_peer_comes_from_the_holder_when_it_is_read_or_late() -> None:
    fetch, trace = Fetch(), set(range(0, 160, 10))
    fetch.join("peer", 0)
    fetch.sharing.record_offer("peer", (), 0.0)
    fetch.planner.prefetch(sorted(trace))
    fetch.present |= {chunk for _, chunk in fetch.requests()}
    read, *others = sorted(trace - fetch.present)
    fetch.present |= {read + 1, read + 2}
    fetch.planner.record_read(range(read, read + 1), 0.0)
    assert fetch.requests() == [("a", read)]
    fetch.present.add(read)
    fetch.sharing.record_offer("peer", (), WAIT_SECONDS)
    assert others
    assert fetch.requests(WAIT_SECONDS) == [("a", chunk) for chunk in others]


def test_sequential_reader_misses_only_its_first_chunk() -> None:
    fetch, misses = Fetch(), []
    for chunk in range(200):
        if chunk not in fetch.present:
            misses.append(chunk)
        fetch.planner.record_read(range(chunk, chunk + 1), 0.0)
        fetch.present |= {requested for _, requested in fetch.requests()}
    assert misses == [0]
    assert max(fetch.present) == 199 + demand.READ_AHEAD_CHUNKS_MAX


def test_nearby_peer_that_has_the_piece_relieves_the_holder() -> None:
    fetch = Fetch()
    fetch.join("far", -1, is_distant=True)
    fetch.join("peer", 1)
    fetch.present |= {1, 2, 101, 102}
    fetch.planner.record_read(range(1), 0.0)
    fetch.planner.record_read(range(100, 101), 0.0)
    assert fetch.requests() == [("peer", 0), ("a", 100)]


def test_awaited_chunk_moves_to_another_node_when_one_is_silent_or_leaves() -> None:
    fetch, late = Fetch(), demand.SILENT_SECONDS + 0.1
    fetch.present |= {1, 2}
    fetch.planner.record_read(range(1), 0.0)
    assert fetch.requests() == [("a", 0)]
    assert fetch.requests(late) == [], "the only source has been asked already"
    fetch.join("b")
    assert fetch.requests(late) == [("b", 0)]
    fetch.planner.leave("b")
    assert fetch.requests(late) == [("b", 0)], "a new link has no requests"


def test_fill_pauses_while_a_guest_waits_but_not_forever() -> None:
    planner = Fetch().planner
    assert not planner.pauses_fill(0.0)
    planner.record_read(range(1), 10.0)
    assert planner.pauses_fill(10.0)
    assert not planner.pauses_fill(10.0 + demand.FILL_PAUSE_SECONDS)
    planner.record_read(range(5, 6), demand.FILL_PRIORITY_SECONDS)
    assert not planner.pauses_fill(demand.FILL_PRIORITY_SECONDS)


@pytest.mark.parametrize(("chunks", "seconds"), [(90, 0.0), (1, demand.BOOT_IDLE_SECONDS)])
def test_fill_trickles_until_the_boot_is_over(chunks: int, seconds: float) -> None:
    fetch = Fetch()
    planner = fetch.planner
    fetch.present |= set(range(200))
    planner.prefetch(range(100))
    planner.record_read(range(1), 0.0)
    assert not planner.pauses_fill(0.0)
    planner.record_fill(0.0)
    assert planner.pauses_fill(0.0)
    assert not planner.pauses_fill(demand.TRICKLE_SECONDS)
    planner.record_read(range(chunks), 0.0)
    planner.record_fill(seconds)
    assert not planner.pauses_fill(seconds)
