"""Computes a VM's CPU and memory usage, for host capacity checks and for quotas."""

from __future__ import annotations

from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.model.replicated.records import VmRecord

QEMU_MIB = 96
"""Memory overhead of a QEMU process. 92 MiB was measured with two emulated CPUs after some load."""
_PAGE_TABLE_RATIO = 512
"""Bytes of guest memory per byte of page tables."""


class Taken(NamedTuple):
    """A VM's resource usage: virtual CPUs, and memory in MiB."""

    vcpus: int
    memory_mib: int


def taken(vm: VmRecord, *, revert_to: str = "") -> Taken:
    """Return the vCPUs and memory that are accounted to a VM.

    Each amount is the largest of three values: the value in the VM's spec, in its running guest,
    and in the snapshot of a pending revert.

    A running guest keeps the resources that it started with until it restarts, even if the spec
    shrinks. A revert restores the resources that the guest had when the snapshot was taken.

    :param revert_to: the snapshot of a revert that is about to be requested.
    """
    vcpus = _max_if_set(vm.spec.vcpus, vm.report.vcpus)
    memory_mib = _max_if_set(vm.spec.memory_mib, vm.report.memory_mib)
    revert = vm.reverting_to
    name = revert_to or ("" if revert is None else revert.snapshot)
    for snapshot in vm.kept_snapshots if name else ():
        if snapshot.name == name:
            vcpus = _max_if_set(vcpus, snapshot.vcpus)
            memory_mib = _max_if_set(memory_mib, snapshot.memory_mib)
    return Taken(vcpus, memory_mib)


def taken_of_host(vm: VmRecord) -> Taken:
    """Return the host resources that the running VM uses, including QEMU and kernel overhead."""
    vcpus, memory_mib = taken(vm)
    return Taken(vcpus, memory_mib + QEMU_MIB + memory_mib // _PAGE_TABLE_RATIO)


def _max_if_set(amount: int, known: int | UnsetType) -> int:
    return amount if known is UNSET or known < amount else known
