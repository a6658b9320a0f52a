"""Measures the CPU cost of the Raft core: three nodes without disk, network or faults.

python -m tests.system.sim.core_speed [--profile]
"""

from __future__ import annotations

import argparse
import cProfile
import pstats
import sys
import time

from blixard.consensus.core.config import Config
from blixard.consensus.core.messages import ConfState, Message, Snapshot, SnapshotMeta
from blixard.consensus.core.node import RawNode
from tests.support.raft.log_storage import MemoryStorage

COMMAND = bytes(300)
# The log is compacted as a driver would compact it, so memory growth does not skew the results.
KEPT_ENTRIES = 4_096


class Cluster:
    """Three nodes that store and apply entries immediately."""

    def __init__(self) -> None:
        state = ConfState(voters=(1, 2, 3))
        self.stores = {n: MemoryStorage(Snapshot(SnapshotMeta(1, 1, state))) for n in (1, 2, 3)}
        self.nodes = {
            n: RawNode(Config(id=n, random=lambda _: 0, applied=1), store)
            for n, store in self.stores.items()
        }
        self.applied = 0
        self.messages = 0
        self.nodes[1].campaign()
        self.settle()

    def settle(self) -> None:
        """Process Ready values until no node has work left."""
        busy = True
        while busy:
            busy = False
            for number, node in self.nodes.items():
                if node.has_ready():
                    busy = True
                    self._handle(number, node)

    def _handle(self, number: int, node: RawNode) -> None:
        ready, store = node.ready(), self.stores[number]
        self._send(ready.messages_before_sync)
        if ready.hard_state is not None:
            store.set_hard_state(ready.hard_state)
        store.append(ready.entries)
        self._send(ready.messages_after_sync)
        self.applied += len(ready.committed_entries)
        node.advance(ready)
        if store.last_index() - store.first_index() > 2 * KEPT_ENTRIES:
            store.compact(store.last_index() - KEPT_ENTRIES)

    def _send(self, messages: list[Message]) -> None:
        self.messages += len(messages)
        for message in messages:
            self.nodes[message.to].step(message)


def run(commands: int, batch: int) -> str:
    """Replicate ``commands`` in batches and return a line of rates per CPU second."""
    cluster = Cluster()
    before, applied = cluster.messages, cluster.applied
    data = [COMMAND] * batch
    started = time.process_time()
    for _ in range(commands // batch):
        cluster.nodes[1].propose_many(data)
        cluster.settle()
    seconds = time.process_time() - started
    done = (cluster.applied - applied) // 3
    messages = cluster.messages - before
    return (
        f"batch {batch:4}: {done / seconds:9,.0f} entries/s through three nodes, "
        f"{seconds / done * 1e6:6.1f} µs an entry, {messages / seconds:9,.0f} messages/s"
    )


def main() -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.sim.core_speed")
    parser.add_argument("--profile", action="store_true", help="profile a run with batch size 1")
    if parser.parse_args().profile:
        profile = cProfile.Profile()
        profile.runcall(run, 20_000, 1)
        pstats.Stats(profile).sort_stats("tottime").print_stats(25)
        return 0
    for batch in (1, 64, 512):
        print(run(20_000 if batch == 1 else 400_000, batch))
    return 0


if __name__ == "__main__":
    sys.exit(main())
