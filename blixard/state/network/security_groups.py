"""Applies changes to security groups, and checks the VMs that are in security groups."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.isolation import has_address_filter, is_separated
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.security_group import SecurityGroupRecord, SecurityGroupSpec
from blixard.model.syntax.subnet import host_mac
from blixard.model.vm import NAT_NETWORK, USER_NETWORK, NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused, describe_users

RuleResult = tuple[ClusterState, str]
_FIRST_BYTES = tuple(f"{first:02x}" for first in range(0, 256, 2))


def put(state: ClusterState, command: c.Command, body: PutSecurityGroup) -> RuleResult:
    """Create or change a group."""
    name = body.spec.name
    old = state.security_groups.get(name)
    if old is not None and old.tenant != body.tenant:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"the name {name} is already in use: names are unique across the cluster, so choose "
            "another name",
            field="spec.name",
            reason=Reason.NAME_UNAVAILABLE,
        )
    if body.expect_revision != (0 if old is None else old.revision):
        raise Refused(Code.CONFLICT, f"security group {name} was changed concurrently")
    record = SecurityGroupRecord(
        spec=body.spec, tenant=body.tenant, revision=body.expect_revision + 1
    )
    return replace(state, security_groups=state.security_groups.insert(name, record)), name


def drop(state: ClusterState, command: c.Command, body: DropSecurityGroup) -> RuleResult:
    """Delete a group that has no VMs."""
    old = state.security_groups.get(body.name)
    if old is None or old.tenant != body.tenant:
        raise Refused(Code.NOT_FOUND, f"there is no security group {body.name}", field="name")
    if members := [vm.name for vm in state.vms.values() if body.name in vm.spec.security_groups]:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"security group {body.name} is in use by {describe_users(members, command.level)}: "
            "remove the group from its VMs first",
            field="name",
        )
    return replace(state, security_groups=state.security_groups.remove(body.name)), body.name


def put_audit_fields(
    before: ClusterState, command: c.Command, body: PutSecurityGroup
) -> tuple[str, ...]:
    """Return the audit fields, which list the firewall rules that were removed and added."""
    record = before.security_groups.get(body.spec.name)
    old, new = SecurityGroupSpec() if record is None else record.spec, body.spec
    fields = ["created"] if record is None else []
    if old.description != new.description:
        fields.append("description")
    for direction, was, now in (
        ("ingress", old.ingress, new.ingress),
        ("egress", old.egress, new.egress),
    ):
        fields += [f"-{direction} {rule.text}" for rule in was if rule not in now]
        fields += [f"+{direction} {rule.text}" for rule in now if rule not in was]
    if old.allowed_addresses != new.allowed_addresses:
        fields.append(f"allowed_addresses={','.join(new.allowed_addresses or ())}")
    return tuple(fields)


def check_vm(state: ClusterState, vm: VmRecord, old: VmRecord | None) -> None:
    """Check that the groups of a new or changed VM exist, and that its filters can be enforced.

    :raises Refused: NOT_FOUND, ALREADY_EXISTS or FAILED_PRECONDITION.
    """
    if old is not None and _checked_fields(old) == _checked_fields(vm):
        return
    for name in vm.spec.security_groups:
        group = state.security_groups.get(name)
        if group is None or group.tenant != vm.owner:
            raise Refused(
                Code.NOT_FOUND,
                f"tenant {vm.owner} has no security group {name}: create the group, or remove the "
                "group from the VM",
                field="spec.security_groups",
            )
    for position, nic in enumerate(vm.spec.nics):
        if vm.spec.security_groups:
            _check_network(state, nic.network, f"spec.nics[{position}].network")
        if has_address_filter(vm.spec, vm.owner):
            _check_address_filter(state, nic, f"spec.nics[{position}]")
        _check_mac(state, vm, nic.mac, f"spec.nics[{position}].mac")


def _checked_fields(vm: VmRecord) -> tuple[object, ...]:
    spec = vm.spec
    return vm.owner, spec.security_groups, spec.nics, spec.isolation, spec.allow_duplicate_addresses


def _check_address_filter(state: ClusterState, nic: NicSpec, field: str) -> None:
    network = state.networks.get(nic.network)
    if network is not None and network.spec.trunk:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the addresses of a tenant's VM cannot be filtered on the VLAN trunk '{nic.network}': "
            "choose another network, or have an administrator set allow_duplicate_addresses",
            field=f"{field}.network",
        )
    subnets = [node.nat_subnet for node in state.nodes.values() if nic.network == NAT_NETWORK]
    subnets += [] if network is None else [network.spec.subnet]
    if any(subnet and host_mac(subnet) == nic.mac for subnet in subnets):
        raise Refused(
            Code.ALREADY_EXISTS,
            f"{nic.mac} is the address of the gateway of network {nic.network}: omit the MAC "
            "address to have a free one assigned",
            field=f"{field}.mac",
        )


def _check_network(state: ClusterState, name: str, field: str) -> None:
    network = state.networks.get(name)
    if name == USER_NETWORK or (network is not None and network.spec.trunk):
        kind = "network" if name == USER_NETWORK else "the VLAN trunk"
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"security groups cannot filter {kind} '{name}': put the interface on 'nat', a bridge, "
            "a VLAN or a VXLAN network, or remove the VM's security groups",
            field=field,
        )


def _check_mac(state: ClusterState, vm: VmRecord, mac: str, field: str) -> None:
    if is_ambiguous_mac(state, vm, mac):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{mac} differs only in its first byte from the address of another interface, so "
            "security groups could not distinguish the interfaces: choose another MAC address",
            field=field,
        )


def is_ambiguous_mac(state: ClusterState, vm: VmRecord, mac: str) -> bool:
    """Return whether security groups could confuse a MAC address with that of another interface.

    Security groups identify a tap device by its MAC address, which libvirt derives from the last
    five bytes of the guest's MAC address. Two guest addresses that differ only in the first byte
    would therefore give the same tap address.
    """
    own = {nic.mac for nic in vm.spec.nics}
    for similar in {first + mac[2:] for first in _FIRST_BYTES} - {mac}:
        if similar in own or similar in state.macs:
            others = [state.vms[uuid] for uuid in state.macs.get(similar, ()) if uuid != vm.uuid]
            if (similar in own or others) and any(map(_is_filtered, (vm, *others))):
                return True
    return False


def _is_filtered(vm: VmRecord) -> bool:
    return bool(vm.spec.security_groups) or is_separated(vm.spec, vm.owner)
