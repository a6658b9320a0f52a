"""Rules for creating, changing and deleting cluster networks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Network

from msgspec import UNSET
from msgspec.structs import asdict, replace

from blixard.model.errors import Code
from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

RuleResult = tuple[ClusterState, str]
_NAMES_SHOWN = 3


def put(state: ClusterState, command: c.Command, body: PutNetwork) -> RuleResult:
    """Create or change a network.

    Each network is assigned a number, which determines its VNI and its device names on the hosts.
    The network gets a new number if a field in `NetworkSpec.wiring` changes.
    """
    spec, old = body.spec, state.networks.get(body.spec.name)
    if body.expect_revision != (0 if old is None else old.revision):
        raise Refused(Code.CONFLICT, f"network {spec.name} was changed concurrently")
    users = state.vms_on_network(spec.name)
    if old is None:
        _check_name_is_free(state, spec.name, users)
    else:
        _check_change(old.spec, spec, users)
    if unknown := set(spec.nodes) - set(state.nodes) - set(old.spec.nodes if old else ()):
        message = f"there is no node {min(unknown)} that runs VMs"
        raise Refused(Code.NOT_FOUND, message, field="spec.nodes")
    if old is not None and old.spec.wiring == spec.wiring:
        number = old.number
    else:
        _check_subnet(state, spec)
        number = state.last_network_number + 1
    record = NetworkRecord(spec=spec, number=number, revision=body.expect_revision + 1)
    return replace(
        state,
        networks=state.networks.insert(spec.name, record),
        last_network_number=max(number, state.last_network_number),
    ), spec.name


def drop(state: ClusterState, command: c.Command, body: DropNetwork) -> RuleResult:
    """Delete a network that no VM uses."""
    if body.name not in state.networks:
        raise Refused(Code.NOT_FOUND, f"there is no cluster network {body.name}", field="name")
    if users := state.vms_on_network(body.name):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"network {body.name} is in use by {_describe(users)}: remove the interfaces first",
            field="name",
        )
    return replace(state, networks=state.networks.remove(body.name)), body.name


def put_audit_fields(before: ClusterState, command: c.Command, body: PutNetwork) -> tuple[str, ...]:
    """Return the fields that changed, with their new values."""
    old = before.networks.get(body.spec.name)
    old_values = asdict(NetworkSpec(name=body.spec.name) if old is None else old.spec)
    changes = (
        f"{name}={_audit_text(value)}"
        for name, value in asdict(body.spec).items()
        if value != old_values[name]
    )
    return ("created", *changes) if old is None else tuple(changes)


def _audit_text(value: object) -> str:
    if isinstance(value, tuple):
        return ",".join(value)
    return "" if value is UNSET else str(value)


def _check_name_is_free(state: ClusterState, name: str, users: Sequence[VmRecord]) -> None:
    """Refuse a network name that a node's settings define, or that VMs already use.

    A cluster network takes precedence over a node's network of the same name. Creating it would
    silently move the VMs that use the name to a different network.
    """
    nodes = sorted(node.name for node in state.nodes.values() if name in node.all_networks)
    if nodes or users:
        where = f"the settings of node {nodes[0]}" if nodes else _describe(users)
        message = f"the network name {name} is in use by {where}: choose another name"
        raise Refused(Code.ALREADY_EXISTS, message, field="spec.name")


def _check_change(old: NetworkSpec, new: NetworkSpec, users: Sequence[VmRecord]) -> None:
    for field, value in new.wiring.items():
        if users and value != old.wiring[field]:
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"cannot change while network {new.name} is in use by {_describe(users)}: create "
                "another network, and move the interfaces to that network",
                field=f"spec.{field}",
            )
    forwarded = [
        vm for vm in users if any(nic.forwards and nic.network == new.name for nic in vm.spec.nics)
    ]
    if forwarded and old.gateway and not new.gateway:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the gateway forwards ports to {_describe(forwarded)}: remove the port forwards first",
            field="spec.gateway",
        )
    for field, excluded in (
        ("tenant", [vm for vm in users if not new.admits(vm.owner)]),
        ("nodes", [vm for vm in users if new.nodes and vm.node not in new.nodes]),
    ):
        if excluded and getattr(old, field) != getattr(new, field):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"this would exclude {_describe(excluded)} from network {new.name}: remove the "
                "interfaces first",
                field=f"spec.{field}",
            )


def _check_subnet(state: ClusterState, spec: NetworkSpec) -> None:
    """Refuse a subnet that overlaps other addresses, because hosts get a route to the subnet."""
    for description, used in _used_addresses(state, spec.name) if spec.subnet else ():
        with suppress(ValueError):  # a host name or an IPv6 address
            if IPv4Network(used).overlaps(IPv4Network(spec.subnet)):
                message = f"{spec.subnet} overlaps {used}, {description}: choose another subnet"
                raise Refused(Code.FAILED_PRECONDITION, message, field="spec.subnet")


def _used_addresses(state: ClusterState, except_network: str) -> Iterator[tuple[str, str]]:
    for name in sorted(state.networks):
        if name != except_network and state.networks[name].spec.subnet:
            yield f"the subnet of network {name}", state.networks[name].spec.subnet
    for name in sorted(state.nodes):
        if subnet := state.nodes[name].nat_subnet:
            yield f"the subnet of network nat on node {name}", subnet
    for member in state.members_sorted():
        for address in member.addresses:
            yield f"the address of node {member.name}", address.rpartition(":")[0]


def _describe(vms: Sequence[VmRecord]) -> str:
    names = ", ".join(vm.name for vm in vms[:_NAMES_SHOWN])
    more = f" and {len(vms) - _NAMES_SHOWN} more" if len(vms) > _NAMES_SHOWN else ""
    return f"VM {names}{more}"
