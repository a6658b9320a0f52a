"""The case ``replica`` of bench.migration.live: a migration onto a replica, at 1 Gbit/s.

Both guests have written 2 GiB. Before each migration they overwrite 32 MiB, which the replica then
lacks. The virsh guest has no replica.
"""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from itertools import count

from bench.migration import comparison, disk_writes
from bench.migration.hosts import Hosts
from bench.migration.migrators import (
    OURS,
    WAIT_SECONDS,
    BlixardGuest,
    MigrationCost,
    VirshGuest,
    VirshMethod,
    run_rounds,
)
from bench.report import Progress, Target
from blixard.model.operation import ReplicaUse
from blixard.model.standby import Protect
from blixard.model.vm import VmSpec
from tests.support.waiting import wait_until

RATIO_MAX = 0.25
WRITTEN_MIB, CHANGED_MIB = 2048, 32
DISK_MIB = 2304


class _LargeVirshGuest(VirshGuest):
    disk_options = ("-o", f"size={DISK_MIB}M")


def measure(
    hosts: Hosts, memory_mib: int, rounds: int, progress: Progress
) -> tuple[dict[str, object], list[Target]]:
    """Return the figures and the target."""
    with ExitStack() as made:
        vm = BlixardGuest(hosts, "bench-replica", memory_mib)
        made.callback(vm.close)
        twin = _LargeVirshGuest(hosts, vm)
        made.callback(twin.close)
        progress(f"writing {WRITTEN_MIB} MiB in each guest, and replicating them")
        _fill_and_replicate(hosts, vm, twin)
        values = count()

        def move_vm() -> MigrationCost:
            def has_changes() -> bool:
                disk_writes.write(vm.host, vm.name, CHANGED_MIB, next(values))
                return _planned_use(hosts, vm).changed_bytes >= CHANGED_MIB * disk_writes.MIB

            wait_until(has_changes, "the replica lacks the changes", WAIT_SECONDS)
            cost = vm.move()
            use = hosts.client.operations(vm=vm.name)[0].replica
            assert use is not None and use.used, f"the replica was not used: {use}"
            return cost

        def move_twin(method: VirshMethod) -> MigrationCost:
            disk_writes.write(twin.host, twin.name, CHANGED_MIB, next(values))
            return twin.move(method)

        peers = {
            side: partial(move_twin, method) for side, method in comparison.all_peers(hosts).items()
        }
        with hosts.limited_link():
            costs = run_rounds("replica", {OURS: move_vm, **peers}, rounds, progress)
    target = comparison.target("replica", costs, "duration", RATIO_MAX, peers)
    return comparison.results("replica", costs, peers), [target]


def _fill_and_replicate(hosts: Hosts, vm: BlixardGuest, twin: VirshGuest) -> None:
    client = hosts.client
    client.update_vm(VmSpec(name=vm.name, disk_mib=DISK_MIB), update_mask=["disk_mib"])
    size = f"Capacity:       {DISK_MIB * disk_writes.MIB}"
    wait_until(
        lambda: size in vm.host.run("virsh", "domblkinfo", vm.name, "vda"), "the disk has grown"
    )
    for guest in (vm, twin):
        disk_writes.write(guest.host, guest.name, WRITTEN_MIB, 0)
    # The long interval keeps the changes of a round from being replicated before its migration.
    protect = Protect(copies=1, every_seconds=3600)
    client.update_vm(VmSpec(name=vm.name, protect=protect), update_mask=["protect"])
    wait_until(lambda: _planned_use(hosts, vm).used, "the replica is complete", WAIT_SECONDS)


def _planned_use(hosts: Hosts, vm: BlixardGuest) -> ReplicaUse:
    plan = hosts.client.migrate_vm(vm.name, hosts.other(vm.host).name, dry_run=True)
    return plan.replica or ReplicaUse()
