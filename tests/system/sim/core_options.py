"""The cluster size, settings and fault mix of a run, derived from its seed."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from blixard.consensus.core.config import Config
from blixard.consensus.core.storage import NO_LIMIT

# Times are in microseconds of the simulated clock.
MILLISECOND = 1_000
SECOND = 1_000 * MILLISECOND

FAULTS = (
    "crash",
    "blackout",
    "cut",
    "isolate",
    "slow_disk",
    "transfer",
    "campaign",
    "member",
    "pause",
)


@dataclass(frozen=True)
class Options:
    """The settings of one run. Probabilities range from 0 to 1."""

    voters: int
    tick: int = 10 * MILLISECOND
    network_delay: int = 500
    network_jitter: int = 1_500
    sync_time: int = 800
    drop: float = 0.0
    duplicate: float = 0.0
    late: float = 0.0  # chance that a message is delayed by up to a hundred times the jitter
    fault_interval: int = 400 * MILLISECOND
    faults: dict[str, float] = field(default_factory=dict)  # relative weights
    write_interval: int = 4 * MILLISECOND
    read_interval: int = 25 * MILLISECOND
    snapshot_every: int = 40
    keep_entries: int = 5
    pre_vote: bool = True
    check_quorum: bool = True
    election_tick: int = 10
    max_size_per_message: int = NO_LIMIT
    max_committed_size_per_ready: int = NO_LIMIT
    max_inflight_messages: int = 256
    max_inflight_bytes: int = NO_LIMIT
    max_uncommitted_size: int = NO_LIMIT
    step_down_on_removal: bool = True

    def config(self, node: int, applied: int, random: Callable[[int], int]) -> Config:
        """Return the core's configuration for a starting node."""
        return Config(
            id=node,
            random=random,
            applied=applied,
            election_tick=self.election_tick,
            heartbeat_tick=2,
            max_size_per_message=self.max_size_per_message,
            max_committed_size_per_ready=self.max_committed_size_per_ready,
            max_uncommitted_size=self.max_uncommitted_size,
            max_inflight_messages=self.max_inflight_messages,
            max_inflight_bytes=self.max_inflight_bytes,
            check_quorum=self.check_quorum,
            pre_vote=self.pre_vote,
            step_down_on_removal=self.step_down_on_removal,
        )


def random_options(random: Random) -> Options:
    """Choose options at random. Each fault occurs in some runs, and on its own in a few."""
    weights = {name: random.random() for name in FAULTS if random.random() < 0.6}
    lossy = random.random() < 0.6
    return Options(
        voters=random.choice((1, 2, 3, 3, 3, 3, 4, 5, 5)),
        network_jitter=random.choice((200, 1_500, 20_000)),
        sync_time=random.choice((50, 800, 8_000)),
        drop=random.choice((0.0, 0.01, 0.1, 0.3)) if lossy else 0.0,
        duplicate=random.choice((0.0, 0.02, 0.2)) if lossy else 0.0,
        late=random.choice((0.0, 0.01, 0.05)) if lossy else 0.0,
        fault_interval=random.choice((100, 400, 2_000)) * MILLISECOND,
        faults={**weights, "heal": 0.5 + random.random()} if weights else {},
        write_interval=random.choice((1, 4, 20)) * MILLISECOND,
        read_interval=random.choice((3, 20)) * MILLISECOND,
        snapshot_every=random.choice((5, 40, 1_000)),
        keep_entries=random.choice((0, 5, 50)),
        pre_vote=random.random() < 0.5,
        check_quorum=random.random() < 0.5,
        max_size_per_message=random.choice((0, 100, NO_LIMIT)),
        max_committed_size_per_ready=random.choice((1, 200, NO_LIMIT)),
        max_inflight_messages=random.choice((1, 4, 256)),
        max_inflight_bytes=random.choice((50, NO_LIMIT, NO_LIMIT)),
        max_uncommitted_size=random.choice((200, NO_LIMIT)),
        step_down_on_removal=random.random() < 0.7,
    )
