"""Plans how a deleted VM returns to a cluster that has changed since the deletion. Pure."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.replicated.deleted_vms import DeletedVmRecord, UndeleteVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DiskSpec, NicSpec
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.vm import addresses, nics, static_addresses
from blixard.scheduler.vm.address_conflicts import describe_vm
from blixard.scheduler.vm.inheritance import with_policy_of_copy
from blixard.state.access import vm_limits
from blixard.state.cluster import ClusterState
from blixard.state.devices import requirements as devices
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_reason
from blixard.state.network.security_groups import is_ambiguous_mac
from blixard.state.network.usage import networks_on, supports_forwards
from blixard.state.pools.disks import is_shared, volume_disk
from blixard.state.vm.forwards import forwarded_ports
from blixard.state.vm.static_addresses import find_duplicate
from blixard.state.vm.volumes import is_reachable_from


def plan_undelete(
    state: ClusterState, deleted: DeletedVmRecord, *, new_name: str, without_nics: bool
) -> tuple[UndeleteVm, tuple[str, ...]]:
    """Return the command, and a warning for everything that the VM does not get back.

    :raises BlixardError: if the VM cannot be undeleted now.
    """
    vm, name = deleted.vm, new_name or deleted.vm.name
    _check_retained(deleted)
    if state.vm(name) is not None:
        message = f"VM {name} already exists: choose a new name, or delete that VM"
        raise BlixardError(
            Code.ALREADY_EXISTS, message, field="new_name", reason=Reason.NAME_IN_USE
        )
    if name != vm.name:  # The VM that has taken the name has usually also taken the role.
        spec = with_policy_of_copy(vm.spec)
        if not upgrade_is_finished(state):
            spec = replace(spec, isolation=vm.spec.isolation)
        vm = replace(vm, spec=spec)
    has_new_policy = vm.spec != deleted.vm.spec
    if has_new_policy and not upgrade_is_finished(state):
        message = (
            "a VM loses its labels and replicas under a new name, which needs this version on all "
            "nodes: finish the upgrade, or undelete the VM under its own name"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="new_name")
    saved_spec = vm.spec
    if upgrade_is_finished(state):  # An earlier version would not apply the command's spec.
        vm = replace(vm, spec=vm_limits.within_maximums(state, vm.owner, vm.spec))
    has_new_spec = vm.spec != deleted.vm.spec
    deleted = replace(deleted, vm=vm)
    groups = tuple(
        group
        for group in vm.spec.security_groups
        if group in state.security_groups and state.security_groups[group].tenant == vm.owner
    )
    warnings = [
        f"security group {group} no longer exists"
        for group in vm.spec.security_groups
        if group not in groups
    ]
    new_nics: tuple[NicSpec, ...] = ()
    if not without_nics:
        # Never connect a VM that has lost a group: without any group, its traffic is unfiltered.
        if missing := [*warnings, *missing_networks(state, vm)]:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{missing[0]}: create it again, or undelete the VM without network interfaces",
                field="without_nics",
            )
        new_nics = _reclaim_nics(state, vm, name)
        warnings += _nic_warnings(state, vm.spec.nics, new_nics)
    warnings += vm_limits.lowering_warnings(vm.owner, saved_spec, vm.spec)
    disks: list[DiskSpec] = []
    for disk in vm.spec.disks:
        if reason := _volume_blocker(state, deleted, disk.volume):
            warnings.append(f"volume {disk.volume} is not attached again, because it {reason}")
        else:
            disks.append(replace(disk, size_mib=state.volumes[disk.volume].size_mib))
    warnings += filter(
        None, (placement.placement_violation(state, vm), unreachable_reason(state, vm.node))
    )
    if reason := devices.shortage(state, replace(vm, devices=UNSET), vm.node):
        warnings.append(f"the VM cannot start with its devices, because {reason}")
    body = UndeleteVm(
        uuid=vm.uuid,
        expect_revision=vm.revision,
        name=name,
        nics=new_nics,
        network_config=nics.replace_macs(vm.spec.network_config, vm.spec.nics, new_nics),
        security_groups=groups,
        disks=tuple(disks),
        spec=vm.spec if has_new_spec else UNSET,
    )
    return body, tuple(warnings)


def check_same_addresses(state: ClusterState, vm: VmRecord, body: UndeleteVm) -> None:
    """Refuse to return a VM under its own name without an address that its guest has stored."""
    for old, new in zip(vm.spec.nics, body.nics, strict=False) if body.name == vm.name else ():
        if (old.mac, old.static_ips) != (new.mac, new.static_ips):
            lost = old.mac if old.mac != new.mac else " or ".join(old.static_ips)
            if old.mac != new.mac:
                other = next((state.vms.get(key) for key in state.macs.get(old.mac, ())), None)
            else:
                other = duplicate[1] if (duplicate := find_duplicate(state, vm.uuid, old)) else None
            why = f", because {describe_vm(state, other)} has it" if other else ""
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"the address {lost} of VM {vm.name} is no longer available{why}: free it, or "
                "undelete the VM under a new name (--as), with other addresses",
                field="new_name",
            )


def check_images(state: ClusterState, vm: VmRecord) -> None:
    """Check the images of a deleted VM, whose records the removal of a node can have deleted.

    :param state: the complete state, because an image may belong to another tenant by now.
    """
    for key, sha256 in vm.images:
        if key not in state.images:
            message = f"image {key} no longer exists: import the same file again (sha256 {sha256})"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="name")


def _check_retained(deleted: DeletedVmRecord) -> None:
    name = deleted.vm.name
    if deleted.purging:
        message = f"VM {name} is being purged: restore a backup instead"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="name")
    if deleted.vm.deleting:
        message = f"VM {name} is being deleted: wait until the deletion has finished"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="name", retry_after=1.0)


def missing_networks(state: ClusterState, vm: VmRecord) -> list[str]:
    """Return a message for each interface whose network the VM can no longer use."""
    usable = {
        name
        for name in networks_on(state, state.nodes[vm.node])
        if name not in state.networks or state.networks[name].spec.admits(vm.owner)
    }
    return [
        f"network {nic.network} is no longer available on node {vm.node}"
        for nic in vm.spec.nics
        if nic.network not in usable
    ]


def _reclaim_nics(state: ClusterState, vm: VmRecord, name: str) -> tuple[NicSpec, ...]:
    """Return the VM's interfaces. MACs and addresses that are taken get replacements."""
    node, wanted = state.nodes[vm.node], []
    others = state.vms.values() if forwarded_ports(vm.spec.nics) else ()
    used_ports = {port for other in others for port in forwarded_ports(other.spec.nics)}
    for nic in vm.spec.nics:
        address = nic.address
        try:
            addresses.assign_addresses(state, node, None, [nic])
        except BlixardError:
            address = UNSET
        forwards = tuple(
            forward
            for forward in nic.forwards or ()
            if forward.host_port not in used_ports and supports_forwards(state, nic.network)
        )
        mac = "" if nic.mac in state.macs or is_ambiguous_mac(state, vm, nic.mac) else nic.mac
        wanted.append(replace(nic, mac=mac, address=address, forwards=forwards or UNSET))
        try:
            static_addresses.check_nic(state, vm.uuid, nic)
        except BlixardError:
            wanted[-1] = replace(wanted[-1], static_addresses=UNSET, gateways=UNSET)
    with_macs = nics.assign_macs(state, name, wanted, ())
    nics.check_nics(state, node, None, with_macs)
    return addresses.assign_addresses(state, node, None, with_macs)


def _nic_warnings(
    state: ClusterState, old_nics: tuple[NicSpec, ...], new_nics: tuple[NicSpec, ...]
) -> list[str]:
    warnings = [
        f"the {kind} {before} is no longer available: the VM gets {after or 'another one'}"
        for old, new in zip(old_nics, new_nics, strict=True)
        for kind, before, after in (
            ("MAC address", old.mac, new.mac),
            ("address", old.address, new.address),
        )
        if before and before != after
    ]
    warnings += [
        f"the static address {' or '.join(old.static_ips)} is no longer available: the interface "
        "uses DHCP"
        for old, new in zip(old_nics, new_nics, strict=True)
        if old.static_ips != new.static_ips
    ]
    lost_ports = sorted(forwarded_ports(old_nics) - forwarded_ports(new_nics))
    unsupported = forwarded_ports(
        [nic for nic in old_nics if not supports_forwards(state, nic.network)]
    )
    return warnings + [
        f"port {port} is no longer forwarded, because its network has no gateway"
        if port in unsupported
        else f"port {port} is now forwarded to another VM"
        for port in lost_ports
    ]


def _volume_blocker(state: ClusterState, deleted: DeletedVmRecord, name: str) -> str:
    """Return why a volume cannot be attached again, as the end of a sentence, or ''.

    :raises BlixardError: if the volume can be attached after a wait.
    """
    vm, volume = deleted.vm, state.volumes.get(name)
    if (
        volume is None
        or volume.deleting
        or (volume.uuid, volume.owner) != (deleted.volumes.get(name), vm.owner)
    ):
        return "was deleted or transferred to another tenant"
    if (other := state.vm_by_volume(name)) is not None:
        return f"is attached to VM {other.name}"
    if volume.report.lost:
        return "is lost"
    if volume.location.target is not None:
        message = f"volume {name} is moving to another pool: wait until the move is complete"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="name", retry_after=1.0)
    if not is_reachable_from(state, volume, vm.node):
        return f"is on node {volume.node}"
    if vm.spec.protect.copies and any(is_shared(state, pool) for pool in volume_disk(volume).pools):
        return "is on a shared pool, and the VM has replicas"
    if vm.spec.ha is HaMode.RESTART and vm.location.is_shared and not volume.location.is_shared:
        return "is not on a shared pool, which the VM's high availability requires"
    return ""
