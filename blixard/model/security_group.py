"""Defines security groups: sets of rules that filter the traffic of a tenant's VMs."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from msgspec import UNSET, UnsetType
from msgspec.structs import asdict

from blixard.model.base import Value

PROTOCOLS = ("any", "tcp", "udp", "icmp")
"""The protocols that every feature level supports."""
PROTOCOL_NUMBERS = {"tcp": 6, "udp": 17, "gre": 47, "esp": 50, "ospf": 89, "vrrp": 112, "sctp": 132}
SERVICE_PORTS = {
    "ssh": 22,
    "smtp": 25,
    "dns": 53,
    "http": 80,
    "ntp": 123,
    "https": 443,
    "mysql": 3306,
    "rdp": 3389,
    "postgresql": 5432,
}
"""The names that a request can use for ports. /etc/services would differ between hosts."""
ALLOWED_ADDRESSES_MAX = 32
RULES_MAX = 100
"""The maximum number of rules in each direction of a group."""
GROUPS_PER_VM_MAX = 16


class SecurityRule(Value, frozen=True):
    """Allows connections. An empty field matches everything.

    :param protocol: a name in `PROTOCOLS` or `PROTOCOL_NUMBERS`, or an IP protocol number.
        ``icmp`` includes ICMPv6.
    :param ports: the destination port, or a range such as ``8000-8099``. Requires TCP or UDP.
        A request may list several with commas, and the group then gets one rule for each.
    :param address: the other side's IPv4 or IPv6 address or subnet.
    :param label: ``KEY=VALUE``. The other side is a VM of the group's tenant with this label.
    :param group: the other side is a VM of the group's tenant in this security group.
    """

    protocol: str = ""
    ports: str = ""
    address: str = ""
    label: str = ""
    group: str | UnsetType = UNSET
    description: str | UnsetType = UNSET

    @property
    def selector(self) -> str:
        """The label or the group that selects the other side's VMs, or ''. Only a label has '='."""
        return self.label or self.group or ""

    @property
    def text(self) -> str:
        """The rule in the notation of the CLI, such as ``protocol=tcp,ports=22``."""
        values = asdict(self)
        if self.description:
            values["description"] = json.dumps(self.description, ensure_ascii=False)
        return ",".join(f"{field}={value}" for field, value in values.items() if value)


def selectors_of(labels: Mapping[str, str], groups: Iterable[str]) -> tuple[str, ...]:
    """Return the values of `SecurityRule.selector` that match a VM with these labels and groups."""
    return (*map("=".join, labels.items()), *groups)


class SecurityGroupSpec(Value, frozen=True):
    """The definition of a security group.

    A VM accepts only the connections that an `ingress` rule of its groups allows. Outgoing
    connections are unrestricted if none of the VM's groups has an `egress` rule. Otherwise they
    must match an `egress` rule.

    :param allowed_addresses: the IPv4 addresses and subnets from which the group's VMs may send, in
        addition to their assigned addresses.
    """

    name: str = ""
    description: str = ""
    ingress: tuple[SecurityRule, ...] = ()
    egress: tuple[SecurityRule, ...] = ()
    allowed_addresses: tuple[str, ...] | UnsetType = UNSET


class SecurityGroupEntries(Value, frozen=True):
    """Some rules and allowed addresses, which a request adds to a group or removes from it."""

    ingress: tuple[SecurityRule, ...] = ()
    egress: tuple[SecurityRule, ...] = ()
    allowed_addresses: tuple[str, ...] = ()


class SecurityGroupRecord(Value, frozen=True):
    """A security group in the replicated state."""

    spec: SecurityGroupSpec
    tenant: str
    revision: int = 1


class SecurityGroup(Value, frozen=True):
    """A security group as the API shows it. `vms` counts the VMs in the group."""

    spec: SecurityGroupSpec = SecurityGroupSpec()
    tenant: str = ""
    vms: int = 0
    revision: int = 0
