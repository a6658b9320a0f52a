"""Defines cluster networks: the networks that the cluster state describes for all nodes.

VMs can also use the built-in networks and the networks in a node's settings, which this module does
not cover.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

GATEWAY_FIELDS = ("gateway", "gateway_allow", "gateway_deny")
"""These fields are UNSET while they are empty, so that older nodes can read the definition."""
PRIVATE_SUBNETS = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10")
VLAN_MAX = 4094
MTU_MIN, MTU_MAX = 1280, 9000
VXLAN_PORT = 4789
VXLAN_OVERHEAD = {4: 50, 6: 70}
"""The bytes that VXLAN adds to each packet, by the IP version that connects the hosts."""
_VNI_BASE = 6_000_000
"""Keeps Blixard's VNIs away from the small numbers that administrators choose for other VXLANs."""
PROBE_VNI = _VNI_BASE
"""The VNI of the probes between nodes. Networks are numbered from 1."""
SMALL_PROBE_MTU = 68
"""The size of the probe that fits through every path."""


class NetworkKind(StrEnum):
    """How a cluster network connects guests on different hosts."""

    BRIDGE = "bridge"  # through a bridge that exists on each host
    VXLAN = "vxlan"  # through tunnels between the nodes


class NetworkSpec(Value, frozen=True):
    """The definition of a cluster network. A network without `bridge` is a VXLAN network.

    :param tenant: the only tenant whose VMs may use the network; '' for all tenants.
    :param nodes: the nodes on which VMs may use the network; empty for all nodes.
    :param vlan: the VLAN of the guests' untagged frames; 0 for none.
    :param trunk: the VLANs that guests may tag themselves, such as ``10,20-29``.
    :param subnet: the IPv4 subnet of a VXLAN network; '' if the cluster assigns no addresses.
    :param mtu: the MTU of a VXLAN network. In a request, 0 selects the default.
    :param gateway: whether each host routes its guests to public addresses, through NAT.
    :param gateway_allow: the private subnets that the gateway also routes to.
    :param gateway_deny: the subnets that the gateway never routes to.
    """

    name: str = ""
    tenant: str = ""
    nodes: tuple[str, ...] = ()
    bridge: str = ""
    vlan: int = 0
    trunk: str = ""
    subnet: str = ""
    mtu: int = 0
    gateway: bool | UnsetType = UNSET
    gateway_allow: tuple[str, ...] | UnsetType = UNSET
    gateway_deny: tuple[str, ...] | UnsetType = UNSET

    @property
    def kind(self) -> NetworkKind:
        """The kind of the network."""
        return NetworkKind.BRIDGE if self.bridge else NetworkKind.VXLAN

    @property
    def is_plain_bridge(self) -> bool:
        """Whether guests connect directly to the host's bridge, without VLANs."""
        return bool(self.bridge) and not (self.vlan or self.trunk)

    @property
    def wiring(self) -> dict[str, object]:
        """The fields that determine which network devices each host creates.

        These fields are fixed while VMs use the network.
        """
        return {
            "bridge": self.bridge,
            "vlan": self.vlan,
            "trunk": bool(self.trunk),
            "subnet": self.subnet,
            "mtu": self.mtu,
        }

    def admits(self, tenant: str) -> bool:
        """Return whether the VMs of a tenant may use the network."""
        return self.tenant in {"", tenant}


class NetworkRecord(Value, frozen=True):
    """A cluster network in the replicated state.

    `number` determines the VNI and the names of the network's devices on each host. A number is
    never used twice, so a node that has missed a deletion cannot connect the old network to a new
    one.
    """

    spec: NetworkSpec
    number: int
    revision: int = 1

    @property
    def vni(self) -> int:
        """The VXLAN network identifier; 0 for a bridge network."""
        return 0 if self.spec.bridge else _VNI_BASE + self.number


class Network(Value, frozen=True):
    """A cluster network as the API shows it. `vms` counts the VMs that the caller can see.

    :param unavailable: the reason of each node that cannot provide the network, by node.
    :param degraded: the fault of each node that provides the network with a degraded bond or a
        smaller MTU than another node, by node.
    """

    spec: NetworkSpec = NetworkSpec()
    kind: NetworkKind = NetworkKind.VXLAN
    vni: int = 0
    vms: int = 0
    revision: int = 0
    unavailable: dict[str, str] = {}
    degraded: dict[str, str] = {}
