"""Drain of a host with ten guests, compared with a loop of virsh migrate --tls.

- Blixard: DrainNode, from the call until the operation completes. This includes choosing targets,
  creating the files and certificates there, and removing the old files.
- virsh: for each guest, ``virsh migrate --live --p2p --copy-storage-inc --tls``. Disks, seeds and
  certificates are prepared beforehand, and that time is not counted.
- Only reported, and omitted by ``--quick``: the loop without ``--tls``, and with ``--parallel``.

The sides alternate with identical guests. A guest writes a dot to its console every 5 ms. Its
downtime is the gap between the last dot on the source and the first dot on the target. The downtime
of a drain is the longest downtime of any guest.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from bench.migration.hosts import NAMES, Hosts, install_certificates, sent_bytes, two_hosts
from bench.migration.migrators import (
    BASELINE,
    INCREMENTAL,
    OURS,
    VIRSH_METHODS,
    WAIT_SECONDS,
    BlixardGuest,
    MigrationCost,
    VirshGuest,
    VirshMethod,
    figures,
    measure_downtime,
    ratio,
    run_rounds,
)
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState

GUESTS = 10
MEMORY_MIB = 128
IMAGE_MB = 100
RATIOS_MAX = {
    "duration": ("seconds", 0.8),
    "longest downtime": ("downtime_seconds", 1.2),
    "bytes transferred": ("sent_bytes", 1.02),
}
"""For each figure, its field in `MigrationCost` and its limit relative to virsh with TLS."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 5 if quick else 8
    methods = {BASELINE: VIRSH_METHODS[BASELINE]} if quick else VIRSH_METHODS
    try:
        with two_hosts(progress, IMAGE_MB) as hosts, ExitStack() as made:
            versions = hosts.versions
            progress(f"starting {GUESTS} guests, and as many for virsh")
            vms, twins = _start_guests(hosts, made)
            sides: dict[str, Callable[[], MigrationCost]] = {OURS: partial(_drain, hosts, vms)}
            for side, method in methods.items():
                sides[side] = partial(_drain_with_virsh, hosts, twins, method)
            costs = run_rounds("drain", sides, rounds, progress)
    except (AssertionError, OSError, BlixardError) as error:  # lab failures are AssertionErrors
        raise CannotMeasure(str(error)) from error
    results: dict[str, object] = {
        "guests": GUESTS,
        "memory_mib": MEMORY_MIB,
        "data_path": min(hosts.data_paths),
    }
    results |= figures("", costs)
    for side in methods:
        results[f"duration_relative_to_{side}"] = ratio(costs, "seconds", side)
    targets = tuple(
        Target(
            what=f"{name} relative to virsh with TLS",
            value=ratio(costs, field),
            op="<=",
            target=limit,
        )
        for name, (field, limit) in RATIOS_MAX.items()
    )
    return Report(name="drain", runs=rounds, versions=versions, results=results, targets=targets)


def _start_guests(hosts: Hosts, made: ExitStack) -> tuple[list[BlixardGuest], list[VirshGuest]]:
    """Start all guests on the first host."""
    vms, twins = list[BlixardGuest](), list[VirshGuest]()
    for number in range(GUESTS):
        vms.append(BlixardGuest(hosts, f"bench-{number}", MEMORY_MIB, NAMES[0]))
        made.callback(vms[-1].close)
        twins.append(VirshGuest(hosts, vms[-1]))
        made.callback(twins[-1].close)
    return vms, twins


def _drain(hosts: Hosts, vms: list[BlixardGuest]) -> MigrationCost:
    source, target = vms[0].host, hosts.other(vms[0].host)
    client, before = hosts.client, sent_bytes(source)
    with measure_downtime(source, target, [vm.directory for vm in vms]) as downtimes:
        begun = time.perf_counter()
        operation = client.drain_node(source.name).operation
        assert operation is not None, f"{source.name} is empty"
        operation = client.wait_operation(operation.id, timeout_seconds=WAIT_SECONDS)
        ended = time.perf_counter()
        assert operation.state is OperationState.COMPLETED, operation.message
    sent = sent_bytes(source) - before
    for step in operation.steps:
        hosts.record_data_path(client.operation(step.operation))
    client.uncordon_node(source.name)
    for vm in vms:
        vm.host = target
    return MigrationCost(seconds=ended - begun, downtime_seconds=max(downtimes()), sent_bytes=sent)


def _drain_with_virsh(hosts: Hosts, twins: list[VirshGuest], method: VirshMethod) -> MigrationCost:
    source, target = twins[0].host, hosts.other(twins[0].host)
    for twin in twins:
        twin.prepare_target(target)
    install_certificates(source, target)
    script = method.script("$name", INCREMENTAL, target)
    command = f'virsh "{script}"'
    loop = f"for name in {' '.join(twin.name for twin in twins)}; do {command} || exit; done"
    before = sent_bytes(source)
    with measure_downtime(source, target, [twin.directory for twin in twins]) as downtimes:
        begun = time.perf_counter()
        source.run("sh", "-c", loop, seconds=WAIT_SECONDS)
        ended = time.perf_counter()
    sent = sent_bytes(source) - before
    for twin in twins:
        twin.host = target
    return MigrationCost(seconds=ended - begun, downtime_seconds=max(downtimes()), sent_bytes=sent)
