"""Drain of a host with ten guests, compared with a virsh migrate loop with the same flags.

- Blixard: DrainNode, from the call until the operation completes. This includes choosing targets,
  creating the files there, and removing the old files.
- virsh: for each guest, ``virsh migrate --live --p2p --copy-storage-inc --suspend`` over
  unencrypted qemu+tcp, then ``virsh resume`` on the target. Disks and seeds are prepared on the
  target beforehand, and that time is not counted.

Both sides alternate with identical guests. A guest writes a dot to its console every 5 ms. Its
downtime is the gap between the last dot on the source and the first dot on the target.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from bench.migration.hosts import MB, NAMES, Hosts, sent_bytes, two_hosts
from bench.migration.migrators import (
    FLAGS,
    INCREMENTAL,
    WAIT_SECONDS,
    BlixardGuest,
    VirshGuest,
    measure_downtime,
)
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from tests.system.lab.moves.host import Host

GUESTS = 10
MEMORY_MIB = 128
IMAGE_MB = 100
SECONDS_RATIO_MAX = 1.05
DOWNTIME_RATIO_MAX = 1.2
BYTES_RATIO_MAX = 1.02


@dataclass(frozen=True, kw_only=True)
class DrainCost:
    """The cost of one drain. `downtime_seconds` is the longest downtime of any guest."""

    seconds: float
    downtime_seconds: float
    sent_bytes: int


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 3 if quick else 6
    sides: dict[str, list[DrainCost]] = {"ours": [], "virsh": []}
    try:
        with two_hosts(progress, IMAGE_MB) as hosts, ExitStack() as made:
            versions = hosts.versions
            progress(f"starting {GUESTS} guests, and as many for virsh")
            vms, twins = _start_guests(hosts, made)
            ways: dict[str, Callable[[Host, Host], DrainCost]] = {
                "ours": lambda source, target: _drain(hosts, vms, source, target),
                "virsh": lambda source, target: _drain_with_virsh(twins, source, target),
            }
            # The first round is not counted, because it transfers the image to the second host.
            for number in range(1 + rounds):
                source, target = (hosts.hosts[name] for name in _direction_for_round(number))
                for side, empty in ways.items():
                    drain = empty(source, target)
                    sides[side] += [drain] if number else []
                    progress(
                        f"round {number}, {side}: {drain.seconds:.2f} s, longest downtime "
                        f"{drain.downtime_seconds * 1000:.0f} ms, {drain.sent_bytes / MB:.1f} MB"
                    )
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    return _report(rounds, versions, sides)


def _direction_for_round(number: int) -> tuple[str, ...]:
    return NAMES if number % 2 == 0 else NAMES[::-1]


def _start_guests(hosts: Hosts, made: ExitStack) -> tuple[list[BlixardGuest], list[VirshGuest]]:
    """Start all guests on the first host."""
    vms, twins = list[BlixardGuest](), list[VirshGuest]()
    for number in range(GUESTS):
        vms.append(BlixardGuest(hosts, f"bench-{number}", MEMORY_MIB, NAMES[0]))
        made.callback(vms[-1].close)
        twins.append(VirshGuest(hosts, vms[-1]))
        made.callback(twins[-1].close)
    return vms, twins


def _drain(hosts: Hosts, vms: list[BlixardGuest], source: Host, target: Host) -> DrainCost:
    client, before = hosts.client, sent_bytes(source)
    with measure_downtime(source, target, [vm.directory for vm in vms]) as still:
        begun = time.perf_counter()
        operation = client.drain_node(source.name).operation
        assert operation is not None, f"{source.name} is empty"
        operation = client.wait_operation(operation.id, timeout_seconds=WAIT_SECONDS)
        ended = time.perf_counter()
        assert operation.state is OperationState.COMPLETED, operation.message
    sent = sent_bytes(source) - before
    client.uncordon_node(source.name)
    for vm in vms:
        vm.host = target
    return DrainCost(seconds=ended - begun, downtime_seconds=max(still()), sent_bytes=sent)


def _drain_with_virsh(twins: list[VirshGuest], source: Host, target: Host) -> DrainCost:
    for twin in twins:
        twin.prepare_target(target)
    uri = f"qemu+tcp://{target.name}/system"
    flags = " ".join((*FLAGS, INCREMENTAL))
    loop = (
        f"for name in {' '.join(twin.name for twin in twins)}; do "
        f"virsh migrate {flags} $name {uri} && virsh -c {uri} resume $name || exit; done"
    )
    before = sent_bytes(source)
    with measure_downtime(source, target, [twin.directory for twin in twins]) as still:
        begun = time.perf_counter()
        source.run("sh", "-c", loop, seconds=WAIT_SECONDS)
        ended = time.perf_counter()
    sent = sent_bytes(source) - before
    for twin in twins:
        twin.host = target
    return DrainCost(seconds=ended - begun, downtime_seconds=max(still()), sent_bytes=sent)


def _report(rounds: int, versions: dict[str, str], sides: dict[str, list[DrainCost]]) -> Report:
    results: dict[str, object] = {"guests": GUESTS, "memory_mib": MEMORY_MIB}
    for side, found in sides.items():
        results |= {
            f"{side}_seconds_median": statistics.median(drain.seconds for drain in found),
            f"{side}_seconds_all": [drain.seconds for drain in found],
            f"{side}_longest_still_ms_median": statistics.median(
                drain.downtime_seconds * 1000 for drain in found
            ),
            f"{side}_longest_still_ms_all": [
                round(drain.downtime_seconds * 1000) for drain in found
            ],
            f"{side}_sent_mb_median": statistics.median(drain.sent_bytes for drain in found) / MB,
        }

    def ratio(figure: str) -> float:
        blixard, baseline = (results[f"{side}_{figure}_median"] for side in ("ours", "virsh"))
        assert isinstance(blixard, float)
        assert isinstance(baseline, float)
        return blixard / baseline

    wanted = {
        "duration relative to virsh": ("seconds", SECONDS_RATIO_MAX),
        "longest downtime relative to virsh": ("longest_still_ms", DOWNTIME_RATIO_MAX),
        "bytes transferred relative to virsh": ("sent_mb", BYTES_RATIO_MAX),
    }
    targets = tuple(
        Target(what=what, value=ratio(figure), op="<=", target=most)
        for what, (figure, most) in wanted.items()
    )
    return Report(name="drain", runs=rounds, versions=versions, results=results, targets=targets)
