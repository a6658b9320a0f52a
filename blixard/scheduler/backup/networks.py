"""Adapts the interfaces and security groups of a VM from a backup or an archive. Pure.

Each adapting function returns the adapted spec and warnings.


Each function that adapts a spec returns the adapted spec and warnings.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NicSpec, VmSpec
from blixard.scheduler.vm.addresses import assign_addresses
from blixard.scheduler.vm.nics import check_nics
from blixard.scheduler.vm.spec_checks import check_network_limit
from blixard.scheduler.vm.static_addresses import check_nic
from blixard.state.cluster import ClusterState
from blixard.state.network import security_groups, usage
from blixard.state.outcome import Refused


def omit_missing_groups(
    state: ClusterState, spec: VmSpec, tenant: str, *, starts: bool
) -> tuple[VmSpec, tuple[str, ...]]:
    """Remove the security groups that the tenant does not have.

    Group names are unique in the cluster. If another tenant has taken a name, the group cannot be
    created again, so a restore must be possible without the group.

    :raises BlixardError: NOT_FOUND if a group is missing and `starts` is set. The guest would start
        at once, and could run unfiltered before the caller has read the warning.
    """
    owned = {name for name, group in state.security_groups.items() if group.tenant == tenant}
    missing = [name for name in spec.security_groups if name not in owned]
    if not missing:
        return spec, ()
    problem = f"tenant {tenant} has no security group {', '.join(missing)}"
    if starts:
        raise BlixardError(
            Code.NOT_FOUND,
            f"{problem}: create the group, or leave the VM stopped and then set its groups",
            field="spec.security_groups",
        )
    kept = tuple(name for name in spec.security_groups if name in owned)
    effect = f"is only in {', '.join(kept)}" if kept else "is not filtered"
    warning = f"{problem}, so the VM {effect}: set the VM's groups before you start the VM"
    return replace(spec, security_groups=kept), (warning,)


def fall_back_to_current_nics(
    state: ClusterState, spec: VmSpec, replaced_vm: VmRecord
) -> tuple[VmSpec, tuple[str, ...]]:
    """Use the interfaces of `replaced_vm` if the interfaces in `spec` are no longer allowed.

    :param state: the cluster state without `replaced_vm`.
    """
    restored = replace(replaced_vm, spec=spec)
    try:
        check_nics(state, state.nodes[restored.node], None, spec.nics)
        check_network_limit(spec)
        usage.check(state, restored, None)
        security_groups.check_vm(state, restored, None)
    except (BlixardError, Refused) as error:
        spec = replace(spec, nics=replaced_vm.spec.nics)
        return spec, (f"the VM keeps its current interfaces, because {_cause(error)}",)
    return spec, ()


def check_macs_are_free(state: ClusterState, spec: VmSpec) -> None:
    """Refuse a MAC address of another VM. Unlike a creation, a restore cannot omit the address."""
    for position, nic in enumerate(spec.nics):
        if user := state.vm_by_mac(nic.mac):
            subject = f"VM {user.name}" if user.name else "another VM"
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"{nic.mac} is in use by {subject}: give that VM another MAC address, or restore "
                "the backup as a copy under another name",
                field=f"spec.nics[{position}].mac",
            )


def check_static_addresses(state: ClusterState, spec: VmSpec) -> None:
    """Refuse a static address that is taken, with advice that suits a restore."""
    options = " ".join(f"--network {nic.network}" for nic in spec.nics)
    for nic in spec.nics:
        check_nic(state, "", nic, "networks", f"to use DHCP instead, restore with {options}")


def release_unavailable_addresses(
    state: ClusterState, spec: VmSpec, node: str
) -> tuple[VmSpec, tuple[str, ...]]:
    """Remove an interface's address and forwarded ports if they are unavailable on `node`."""
    nics, warnings = list(spec.nics), []
    for position, nic in enumerate(spec.nics):
        if not (nic.address or nic.static_addresses or nic.forwards):
            continue
        try:
            check_nics(state, state.nodes[node], None, [nic])
            assign_addresses(state, state.nodes[node], None, [nic])
        except BlixardError as error:
            nics[position] = NicSpec(nic.network, nic.mac)
            warnings.append(
                f"interface {nic.mac} loses its address and forwarded ports, because "
                f"{_cause(error)}"
            )
    return replace(spec, nics=tuple(nics)), tuple(warnings)


def _cause(error: BlixardError | Refused) -> str:
    """Return an error's message without the advice at its end, which does not suit a warning."""
    message = error.message if isinstance(error, BlixardError) else error.outcome.message
    return message.partition(" (")[0].partition(": ")[0]
