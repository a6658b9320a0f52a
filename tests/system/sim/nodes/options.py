"""What a seed makes of a run: its cluster, its settings, and its own mix of faults."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

from blixard.consensus.raft.options import Options as EngineOptions
from blixard.consensus.storage.raft.options import StoreOptions
from tests.system.sim.nodes.clock import SECOND

MILLISECOND = SECOND // 1000

FAULTS = (
    "kill",
    "power_loss",
    "blackout",
    "restart",
    "pause",
    "cut",
    "isolate",
    "slow_disk",
    "full_disk",
    "failing_disk",
    "clock_jump",
    "transfer",
    "member",
    "snapshot",
)

_ENGINE = EngineOptions(tick_seconds=0.02, snapshot_entries=100)
_STORE = StoreOptions(segment_bytes=20_000, zero_bytes=2_000)


@dataclass(frozen=True, kw_only=True)
class Options:
    """The settings of one run. Times are in µs, chances from 0 to 1."""

    voters: int = 3
    network_delay: int = 500
    network_jitter: int = 1_500
    drop: float = 0.0
    duplicate: float = 0.0
    late: float = 0.0
    """Chance that messages are delayed by up to a hundred times the jitter."""
    disk_time: int = 800
    turn: int = 1_000
    """So many callbacks run before a node's event loop has to rest."""
    fault_interval: int = 400 * MILLISECOND
    faults: dict[str, float] = field(default_factory=dict)
    """Methods of `Faults`, and their relative weights."""
    by_table: bool = False
    """Members change by commands, and the nodes' own loops see to the log's configuration; else
    the log's leader is told."""
    clients: int = 4
    think_time: int = 20 * MILLISECOND
    """How long a client waits between two calls."""
    callers_times: bool = False
    """Clients go by the right time, and none of their requests may be refused for its date."""
    result_window_ms: int = 3_600_000
    piece_bytes: int = 2_000
    """What a snapshot is sent in."""
    engine: EngineOptions = _ENGINE
    store: StoreOptions = _STORE


def drawn(random: Random) -> Options:
    """Options of a seed: each kind of fault is there in some runs, alone in a few."""
    pick = random.choice
    weights = {name: random.random() for name in FAULTS if random.random() < 0.5}
    lossy = random.random() < 0.6
    voters = pick((1, 2, 3, 3, 3, 3, 3, 4, 5, 5))
    return Options(
        voters=voters,
        network_jitter=pick((200, 1_500, 10_000)),
        drop=pick((0.0, 0.01, 0.1)) if lossy else 0.0,
        duplicate=pick((0.0, 0.02, 0.2)) if lossy else 0.0,
        late=pick((0.0, 0.01, 0.03)) if lossy else 0.0,
        disk_time=pick((50, 800, 5_000)),
        turn=pick((1, 5, 1_000, 1_000)),
        fault_interval=pick((200, 500, 2_000)) * MILLISECOND,
        faults={**weights, "heal": 0.7 + random.random()} if weights else {},
        by_table=random.random() < 0.5,
        clients=pick((1, 4, 8)) if voters > 1 else 1,
        think_time=pick((10, 30, 100)) * MILLISECOND,
        result_window_ms=pick((60_000, 3_600_000)),
        piece_bytes=pick((2_000, 20_000, 1_000_000)),
        engine=EngineOptions(
            tick_seconds=pick((0.02, 0.05)),
            leader_wait_seconds=pick((1.0, 10.0)),
            stall_seconds=pick((0.5, 5.0)),
            snapshot_entries=pick((10, 50, 400)),
            batch_entries=pick((1, 8, 512)),
            message_bytes=pick((1, 2_000, 1_000_000)),
            apply_bytes=pick((1, 2_000, 250_000)),
            slice_entries=pick((1, 4, 64)),
        ),
        store=StoreOptions(
            segment_bytes=pick((2_000, 20_000)),
            tail_bytes=pick((1_000, 1_000_000)),
            recent_bytes=pick((1_000, 100_000)),
            zero_bytes=pick((0, 2_000)),
        ),
    )
