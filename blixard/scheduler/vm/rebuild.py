"""Plans the rebuild of a VM from another image. Pure. `blixard.state.rebuild` checks the VM."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import RebuildVm
from blixard.model.volume import MIB
from blixard.scheduler.vm.disks import check_image_available, check_image_tenant, find_image
from blixard.scheduler.vm.image_requirements import check_cpu_level, requirement_warnings
from blixard.scheduler.vm.update import is_equivalent
from blixard.state.cluster import ClusterState
from blixard.state.placement.cordons import cordon_message
from blixard.state.pools.disks import node_blocker


def plan_rebuild(
    state: ClusterState, vm: VmRecord, reference: str
) -> tuple[RebuildVm | None, tuple[str, ...]]:
    """Return the command, or None if the VM has the image already, and warnings.

    :raises BlixardError: if the VM could not start from the image.
    """
    if ":" not in reference:
        raise invalid("image", f"a rebuild needs an exact version: write {reference}:VERSION")
    if is_equivalent(vm, "image", reference):
        return None, ()
    image = find_image(state, reference, "image", vm.owner)
    check_image_tenant(image, reference, "image", vm.owner)
    if image.is_iso:
        raise invalid("image", f"image {image.key} is an ISO file, not a disk image")
    check_image_available(state, image, vm.node, "image")
    check_cpu_level(image, vm.spec, state.platforms.get(vm.platform or 0), state.nodes[vm.node])
    if reason := cordon_message(state, vm.node, vm.name) or node_blocker(state, vm, vm.node):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
    if image.virtual_size_bytes > vm.disk_bytes:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {image.key} is larger than the root disk of VM {vm.name}: first grow the disk "
            f"to at least {max(-(-image.virtual_size_bytes // MIB), vm.spec.disk_mib + 1)} MiB",
            field="spec.disk_mib",
        )
    body = RebuildVm(vm.uuid, vm.revision, image.key, image.sha256)
    return body, (*requirement_warnings(image, vm.spec), *_warnings(vm))


def _warnings(vm: VmRecord) -> Iterator[str]:
    runs = ", and runs its user-data again" if vm.user_data_fingerprint else ""
    yield f"the guest of VM {vm.name} gets new SSH host keys{runs}"
    if vm.has_copy:
        yield f"VM {vm.name} cannot fail over until its disks have been replicated again"
    if vm.spec.tpm:
        yield f"VM {vm.name} gets a blank TPM, which cannot unlock volumes that the former one did"
    if not vm.user_data_fingerprint:
        yield f"VM {vm.name} has no user-data, so the guest has only the logins of the new image"
