"""The rule that keeps a VM's CPU settings in force when the VM changes its node.

The rule runs after every command, for the VMs that the command has changed.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table


def update(before: ClusterState, after: ClusterState) -> ClusterState:
    """Return the state `after` a command, with a new revision for each moved VM that needs one.

    A guest arrives without its weight, and with its limit divided among its vCPUs. The new revision
    makes the node apply both again.
    """
    written = after.vm_writes.changed_between(before.vms, after.vms)
    for uuid in sorted(after.vms if written is None else written):
        old, vm = before.vms.get(uuid), after.vms.get(uuid)
        if old and vm and old.node != vm.node and (vm.spec.cpu_weight or vm.spec.cpu_limit):
            revision = vm.config_revision + 1
            moved = replace(vm, config_revision=revision, reboot_revision=vm.needs_boot_of)
            after = vm_table.put(after, moved)
    return after
