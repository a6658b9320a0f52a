"""The rule for VMs that are imported or restored together with their disk."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.state import audit_descriptions
from blixard.state.backup import restores
from blixard.state.cluster import ClusterState
from blixard.state.images import records as images
from blixard.state.replication import replaced_disks
from blixard.state.vm import lifecycle as vms


def import_vm(
    state: ClusterState, command: c.Command, body: c.ImportVm
) -> tuple[ClusterState, str]:
    """Record the VM's root disk as an image and create the VM, in one atomic step.

    An image that already exists keeps its tenant.
    """
    exists = body.image.key in state.images
    image = replace(body.image, tenant=UNSET) if exists else body.image
    before, old = state, restores.replaced_vm(state, body)
    state = restores.remove_replaced_vm(state, body)
    if body.vm.image:
        state, _ = images.put(state, command, c.PutImage(image=image))
    creation = c.CreateVm(vm=body.vm, volumes=body.volumes, platform=body.platform)
    if not (body.vm.restoring and body.vm.restoring.in_pools):
        # The files are in the data directory, so record that location. The VM's node later moves
        # the disks to the requested pools.
        creation = replace(
            creation,
            vm=replace(body.vm, root_location=UNSET),
            volumes=tuple(replace(volume, file_location=UNSET) for volume in body.volumes),
        )
    state, key = vms.create(state, command, creation)
    if old is None:
        return state, key
    return replaced_disks.after_restore(before, restores.inherit_revisions(state, old), old), key


def audit_fields(before: ClusterState, command: c.Command, body: c.ImportVm) -> tuple[str, ...]:
    """Return the audit fields: created or replaced and, for a restored VM, the backup."""
    restoring = body.vm.restoring
    copy = body.vm.live_copy
    live = (f"live_copy={copy.status.kind}",) if copy else ()
    if restoring is UNSET or (copy and not restoring.backup):
        return (*audit_descriptions.creation_fields(before, command, body), *live)
    source = (
        f"store={restoring.store}",
        f"backup={restoring.backup}",
        *restores.fencing_audit_fields(before, body),
    )
    return ("replaced" if restoring.revision else "created", *source, *live)
