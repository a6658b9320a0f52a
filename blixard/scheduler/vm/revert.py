"""Says what a revert to a snapshot changes besides the disks. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.syntax.sizes import format_mib
from blixard.model.vm import Power


def revert_warnings(vm: VmRecord, snapshot: SnapshotRecord, power: Power) -> Iterator[str]:
    """Yield a warning if the revert starts or stops the guest, or resumes it with older settings.

    :param power: the power state after the revert.
    """
    if power is Power.STOPPED:
        # With a snapshot that has memory, the caller has asked for the power-off.
        if vm.power is not Power.STOPPED and not snapshot.memory:
            yield f"the revert powers VM {vm.name} off"
        return
    if vm.power is Power.STOPPED:
        yield f"VM {vm.name} is stopped, and the revert starts it"
    if not snapshot.memory:
        return
    former = ", ".join(_former_values(vm, snapshot))
    if former or snapshot.boot_revision < vm.needs_boot_of:
        yield (
            f"the guest of VM {vm.name} resumes with the settings that it had in the snapshot"
            f"{former and f' ({former})'}: to apply the current settings, restart the VM afterwards"
        )


def _former_values(vm: VmRecord, snapshot: SnapshotRecord) -> Iterator[str]:
    if snapshot.memory_mib and snapshot.memory_mib != vm.spec.memory_mib:
        current = format_mib(vm.spec.memory_mib)
        yield f"{format_mib(snapshot.memory_mib)} of memory instead of {current}"
    if snapshot.vcpus and snapshot.vcpus != vm.spec.vcpus:
        yield f"{snapshot.vcpus} instead of {vm.spec.vcpus} vCPUs"
    saved = vm.snapshot_scope(snapshot.name).addresses or ()
    in_use = () if vm.power is Power.STOPPED else vm.report.addresses
    for address in sorted({*saved} - {*vm.spec.static_ips, *in_use}):
        yield f"the address {address}"
