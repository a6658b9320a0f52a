"""The rule for VMs that come with their disk."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.state import audit_words, images, restores, vms
from blixard.state.cluster import ClusterState


def import_vm(
    state: ClusterState, command: c.Command, body: c.ImportVm
) -> tuple[ClusterState, str]:
    """The image and the VM on it, or neither; each by its own rule. An image that is there already
    stays with its tenant.
    """
    there = body.image.key in state.images
    image = replace(body.image, tenant=UNSET) if there else body.image
    old = restores.replaced(state, body)
    state, _ = images.put(restores.make_way(state, body), command, c.PutImage(image=image))
    state, key = vms.create(
        state, command, c.CreateVm(vm=body.vm, volumes=body.volumes, platform=body.platform)
    )
    return (state if old is None else restores.carried_on(state, old)), key


def arrival(before: ClusterState, command: c.Command, body: c.ImportVm) -> tuple[str, ...]:
    """For the audit log: that it is new and, of a restored VM, from which backup."""
    how = body.vm.restoring
    if how is UNSET:
        return audit_words.created(before, command, body)
    source = (f"store={how.store}", f"backup={how.backup}", *restores.fencing_details(before, body))
    return ("replaced" if how.revision else "created", *source)
