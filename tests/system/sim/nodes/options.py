"""The cluster size, settings and fault mix of a run, derived from its seed."""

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
    """The settings of one run. Times are in µs, and probabilities range from 0 to 1."""

    voters: int = 3
    network_delay: int = 500
    network_jitter: int = 1_500
    drop: float = 0.0
    duplicate: float = 0.0
    late: float = 0.0
    """Chance that messages are delayed by up to a hundred times the jitter."""
    disk_time: int = 800
    callbacks_per_turn: int = 1_000
    """How many callbacks run before a node's event loop yields."""
    fault_interval: int = 400 * MILLISECOND
    faults: dict[str, float] = field(default_factory=dict)
    """Methods of `Faults`, and their relative weights."""
    membership_by_commands: bool = False
    """Change members through commands and the member loops, instead of directly on the leader."""
    clients: int = 4
    think_time: int = 20 * MILLISECOND
    """How long a client waits between two calls."""
    accurate_client_clocks: bool = False
    """Clients use the true time, and no request may be rejected for its timestamp."""
    result_window_ms: int = 3_600_000
    piece_bytes: int = 2_000
    """The size of the pieces in which a snapshot is sent."""
    engine: EngineOptions = _ENGINE
    store: StoreOptions = _STORE


def random_options(random: Random) -> Options:
    """Choose options at random. Each fault occurs in some runs, and on its own in a few."""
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
        callbacks_per_turn=pick((1, 5, 1_000, 1_000)),
        fault_interval=pick((200, 500, 2_000)) * MILLISECOND,
        faults={**weights, "heal": 0.7 + random.random()} if weights else {},
        membership_by_commands=random.random() < 0.5,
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
