"""The case ``converging`` of bench.migration.live: a guest that keeps writing, on a slow link.

One migration takes about 17 minutes and little CPU time. Each side therefore gets two hosts and a
link of its own, and all sides migrate once, at the same time.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.migration import comparison
from bench.migration.hosts import IMAGE, NAMES, Hosts, lab_hosts
from bench.migration.migrators import OURS, WAIT_SECONDS, BlixardGuest, MigrationCost, VirshGuest
from bench.report import Progress, Target
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.system.lab.moves import slow_link

CASE = "converging"
RATIOS_MAX = {"duration": 1.05, "downtime": 0.5}


def measure(
    hosts: Hosts, memory_mib: int, _rounds: int, progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    """Return the figures and the targets. No guest runs on `hosts`."""
    peers = comparison.all_peers(hosts)
    guests: dict[str, BlixardGuest | VirshGuest] = {}
    moves: dict[str, Callable[[], MigrationCost]] = {}
    # The labs are removed first, which ends the threads after an interruption.
    with ThreadPoolExecutor(2 * (len(peers) + 1)) as threads, ExitStack() as made:

        def prepare(number: int, side: str) -> None:
            name = f"bench-{os.getpid()}-{number}"
            pair = made.enter_context(lab_hosts(name, "--rate", slow_link.LINK_RATE))
            pair.data_paths = hosts.data_paths
            vm = _start_guest(pair, memory_mib)
            if side == OURS:
                guests[side], moves[side] = vm, vm.move
            else:
                vm.power_off()
                twin = VirshGuest(pair, vm)
                guests[side], moves[side] = twin, partial(twin.move, peers[side])

        progress(f"{CASE}: creating two hosts and a guest for each side")
        with ThreadPoolExecutor() as preparations:
            list(preparations.map(prepare, count(), (OURS, *peers)))
        progress(f"{CASE}: migrating")
        running = {side: threads.submit(move) for side, move in moves.items()}
        timers = {
            side: threads.submit(
                slow_link.later_passes_seconds, guest.host, guest.name, running[side].done
            )
            for side, guest in guests.items()
        }
        costs = {}
        for side, migration in running.items():
            costs[side] = [migration.result()]
            progress(f"{CASE}, {side}: {migration.result()}")
        later = {side: timer.result() for side, timer in timers.items()}
    results = comparison.results(CASE, costs, peers) | {
        f"{CASE}_{side}_later_passes_seconds": seconds for side, seconds in later.items()
    }
    long_enough = Target(
        what=f"{CASE}: seconds of Blixard's passes after the first",
        value=later[OURS],
        op=">=",
        target=slow_link.LATER_PASSES_SECONDS_MIN,
    )
    ratios = [comparison.target(CASE, costs, *limit, peers) for limit in RATIOS_MAX.items()]
    return results, [*ratios, long_enough]


def _start_guest(pair: Hosts, memory_mib: int) -> BlixardGuest:
    with TemporaryDirectory() as directory:
        image = Path(directory) / "image.raw"
        # The twin's disk has the image's size, and the BIOS does not boot from a single sector.
        image.write_bytes(slow_link.boot_sector(memory_mib).ljust(8 * slow_link.MIB, b"\0"))
        pair.client.upload_image(image, *IMAGE.split(":"))
    # A stopped VM brings the image to the target, where virsh expects it.
    holder = VmSpec(name="image-holder", image=IMAGE, memory_mib=memory_mib)
    pair.client.create_vm(holder, power=Power.STOPPED, on_node=NAMES[1])
    pair.client.wait_vm(holder.name, [WaitCondition.DEFINED], timeout_seconds=WAIT_SECONDS)
    return BlixardGuest(pair, f"bench-{CASE}", memory_mib, NAMES[0])
