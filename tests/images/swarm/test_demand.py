"""The order in which single chunks are requested for a guest."""

from __future__ import annotations

from blixard.images.formats.manifest import CHUNK_BYTES, DIGEST_BYTES, Manifest
from blixard.images.swarm import demand
from blixard.images.swarm.demand import DemandPlanner
from blixard.images.swarm.pieces import PieceLayout
from blixard.images.swarm.planner import NeighbourState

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

    def __init__(self) -> None:
        self.present: set[int] = set()
        self.planner = DemandPlanner(LAYOUT, self.present.__contains__, 0.0)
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
    assert [chunk for _, chunk in fetch.requests()] == [window + 1, window + 2]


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
