"""Checks whether a running guest has the memory size that its spec requests. Pure."""

from __future__ import annotations

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.replicated.records import VmRecord


def memory_mismatch_message(record: VmRecord, observed: Observation) -> str:
    """Return a status message if the guest's memory has not reached the requested size, or ''.

    The requested size is capped at the maximum that the guest was started with. A larger size needs
    a restart, which the VM's `reboot_required` shows.
    """
    wanted = min(record.spec.memory_mib, observed.max_memory_mib or 0)
    if (
        observed.state is not DomainState.RUNNING
        or observed.running_revision != record.config_revision
        or not record.spec.max_memory_mib
        or observed.memory_mib in {None, wanted}
    ):
        return ""
    return (
        f"the guest has {observed.memory_mib} MiB of memory instead of {wanted} MiB: the balloon "
        "driver is missing, has not responded yet, or cannot reclaim memory that programs are using"
    )
