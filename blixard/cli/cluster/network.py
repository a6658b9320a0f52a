"""``blixard network``: lists all networks, and manages the cluster networks."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Any

import typer

from blixard.cli.base.completion import network_names, node_names
from blixard.cli.base.options import command
from blixard.cli.base.ownership import IfTenant
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.model.base import Value
from blixard.model.cluster import Node
from blixard.model.errors import invalid
from blixard.model.network import VXLAN_PORT, Network, NetworkSpec
from blixard.model.syntax.subnet import hosts_address
from blixard.model.vm import NAT_NETWORK, USER_NETWORK

_KINDS = {USER_NETWORK: "built in: out only", NAT_NETWORK: "built in: NAT of the node"}
_GROUPS = {"Gateway options": "--gateway --gateway-allow --gateway-deny"}


def _option(name: str, metavar: str, text: str, **more: Any) -> Any:
    return typer.Option(name, metavar=metavar, help=text, **more)


NewName = Annotated[str, typer.Argument(metavar="NAME", help="Name of the network.")]
Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the network.", autocompletion=network_names)
]
Subnet = Annotated[
    str | None,
    _option(
        "--subnet",
        "SUBNET",
        "Assign addresses and DNS names from this IPv4 subnet, such as 10.20.0.0/24. Applies to a "
        "VXLAN network.",
    ),
]
Mtu = Annotated[
    int | None,
    _option("--mtu", "BYTES", "MTU of a VXLAN network. Default: 1450, or 1430 between IPv6 hosts."),
]
Gateway = Annotated[
    bool | None,
    typer.Option(
        "--gateway/--no-gateway",
        help="Give guests access to public addresses, external DNS and port forwards. Requires a "
        "subnet. Off for a new network.",
        show_default=False,
    ),
]
GatewayAllow = Annotated[
    list[str] | None,
    _option(
        "--gateway-allow",
        "SUBNET",
        "Also let guests reach this private address or subnet through the gateway. Repeat the "
        "option for each entry; '' for none.",
    ),
]
GatewayDeny = Annotated[
    list[str] | None,
    _option(
        "--gateway-deny",
        "SUBNET",
        "Never let guests reach this address or subnet through the gateway. Repeat the option for "
        "each entry; '' for none.",
    ),
]
Bridge = Annotated[
    str | None, _option("--bridge", "BRIDGE", "Use this bridge of each host instead of VXLAN.")
]
Vlan = Annotated[
    int | None, _option("--vlan", "ID", "Put the guests' untagged frames into this VLAN.")
]
Trunk = Annotated[
    str | None,
    _option("--trunk", "VLANS", "Let guests tag frames with these VLANs, such as 10,20-29."),
]
Tenant = Annotated[
    str | None,
    _option("--tenant", "TENANT", "Reserve the network for this tenant; '' for all tenants."),
]
Nodes = Annotated[
    list[str] | None,
    _option(
        "--node",
        "NODE",
        "Offer the network only on this node. Repeat the option for each node; '' for all nodes.",
        autocompletion=node_names,
    ),
]


class ListedNetwork(Value, frozen=True, omit_defaults=True):
    """A network and the nodes that have it. `spec` is set for a cluster network."""

    name: str
    kind: str
    nodes: tuple[str, ...]
    spec: NetworkSpec | None = None


@command("network create", option_groups=_GROUPS)
async def create(
    session: Session,
    name: NewName,
    subnet: Subnet = None,
    mtu: Mtu = None,
    gateway: Gateway = None,
    gateway_allow: GatewayAllow = None,
    gateway_deny: GatewayDeny = None,
    bridge: Bridge = None,
    vlan: Vlan = None,
    trunk: Trunk = None,
    tenant: Tenant = None,
    node: Nodes = None,
) -> None:
    """Create a VXLAN network, or a network on a bridge.

    VXLAN needs UDP port 4789 between the hosts, and its traffic is not encrypted.

    Examples:
        blixard network create backend --subnet 10.20.0.0/24 --tenant team-a
        blixard network create apps --subnet 10.30.0.0/24 --gateway
        blixard network create dmz --bridge br0 --vlan 20
    """
    given = _given(subnet=subnet, mtu=mtu, bridge=bridge, vlan=vlan, trunk=trunk, tenant=tenant)
    given |= _given(
        nodes=node, gateway=gateway, gateway_allow=gateway_allow, gateway_deny=gateway_deny
    )
    reply = await session.client.set_network(NetworkSpec(name=name, **given), create_only=True)
    session.show_result(reply.network or {}, f"{name} is created")
    if not bridge:
        session.print_note(
            f"VXLAN needs UDP port {VXLAN_PORT} between the hosts. 'blixard status' reports a "
            "blocked path after about a minute"
        )


@command("network update", option_groups=_GROUPS)
async def update(
    session: Session,
    name: Name,
    subnet: Subnet = None,
    mtu: Mtu = None,
    gateway: Gateway = None,
    gateway_allow: GatewayAllow = None,
    gateway_deny: GatewayDeny = None,
    bridge: Bridge = None,
    vlan: Vlan = None,
    trunk: Trunk = None,
    tenant: Tenant = None,
    node: Nodes = None,
) -> None:
    """Change a cluster network.

    While VMs use the network, only its tenant, its nodes, its gateway and the VLANs of its trunk
    can change. Turning the gateway on or off interrupts the network for a few seconds.

    Examples:
        blixard network update routers --trunk 10,20-29
        blixard network update backend --gateway --gateway-allow 10.1.2.3
    """
    given = _given(subnet=subnet, mtu=mtu, bridge=bridge, vlan=vlan, trunk=trunk, tenant=tenant)
    given |= _given(
        nodes=node, gateway=gateway, gateway_allow=gateway_allow, gateway_deny=gateway_deny
    )
    if not given:
        raise invalid("", "nothing to change: give at least one option")
    await session.client.network(name)  # a misspelled name must not create a network
    reply = await session.client.set_network(NetworkSpec(name=name, **given), fields=given)
    status = "updated" if reply.changed else "unchanged"
    session.show_result(reply.network or {}, f"{name} is {status}")


@command("network delete", prompt="Delete network {name}")
async def delete(session: Session, name: Name, if_tenant: IfTenant = "") -> None:
    """Delete a cluster network that no VM uses.

    Examples:
        blixard network delete backend --yes
    """
    await session.client.delete_network(name, tenant=if_tenant)
    session.show_result({}, f"{name} is deleted")


@command("network show")
async def show(session: Session, name: Name) -> None:
    """Show the details of a cluster network.

    Examples:
        blixard network show backend
    """
    network = await session.client.network(name)
    session.show(network, lambda: _details(network))


@command("network list", watchable=True)
async def list_(session: Session) -> None:
    """List networks and the nodes that have them.

    Examples:
        blixard network list
    """
    nodes = (await session.client.nodes()).nodes
    cluster_networks = await session.client.networks()
    networks = _collect(nodes, {network.spec.name: network.spec for network in cluster_networks})
    session.show_list(networks, [network.name for network in networks], lambda: _table(networks))


def _given(**values: object) -> dict[str, Any]:
    return {
        field: tuple(filter(None, value)) if isinstance(value, list) else value
        for field, value in values.items()
        if value not in (None, [])
    }


def _collect(nodes: Iterable[Node], specs: dict[str, NetworkSpec]) -> list[ListedNetwork]:
    """Return all networks: the built-in networks first, then the others by name."""
    nodes_by_network: dict[str, list[str]] = {name: [] for name in specs}
    for node in nodes:
        for name in node.networks:
            nodes_by_network.setdefault(name, []).append(node.name)
    order = sorted(
        nodes_by_network, key=lambda name: (name not in _KINDS, name != USER_NETWORK, name)
    )
    return [
        ListedNetwork(
            name=name,
            kind=specs[name].kind.value if name in specs else _KINDS.get(name, "bridge"),
            nodes=tuple(nodes_by_network[name]),
            spec=specs.get(name),
        )
        for name in order
    ]


def _table(networks: list[ListedNetwork]) -> str:
    columns = 5 if any(network.spec for network in networks) else 3
    rows = (
        (
            network.name,
            network.kind,
            ", ".join(network.nodes),
            network.spec.tenant if network.spec else "",
            _summary(network.spec) if network.spec else "",
        )[:columns]
        for network in networks
    )
    return table(("NAME", "KIND", "NODES", "TENANT", "DETAILS")[:columns], rows)


def _summary(spec: NetworkSpec) -> str:
    vlan, trunk = f"VLAN {spec.vlan}" if spec.vlan else "", spec.trunk and f"trunk {spec.trunk}"
    gateway = "gateway" if spec.gateway else ""
    return ", ".join(filter(None, (spec.subnet, gateway, spec.bridge, vlan, trunk)))


def _details(network: Network) -> str:
    spec = network.spec
    rows = (
        ("name", spec.name),
        ("kind", network.kind.value),
        ("tenant", spec.tenant or "all"),
        ("nodes", ", ".join(spec.nodes) or "all"),
        *(("unavailable", f"{node}: {why}") for node, why in sorted(network.unavailable.items())),
        *(("degraded", f"{node}: {why}") for node, why in sorted(network.degraded.items())),
        ("bridge", spec.bridge),
        ("VLAN", spec.vlan),
        ("trunk", spec.trunk),
        ("subnet", spec.subnet),
        ("gateway", hosts_address(spec.subnet) if spec.gateway else spec.subnet and "off"),
        ("gateway allows", ", ".join(spec.gateway_allow or ())),
        ("gateway denies", ", ".join(spec.gateway_deny or ())),
        ("MTU", spec.mtu),
        ("VNI", network.vni),
        ("VMs", str(network.vms)),
    )
    return pairs([(label, str(value)) for label, value in rows if value])
