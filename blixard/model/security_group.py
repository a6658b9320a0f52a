"""Defines security groups: sets of rules that filter the traffic of a tenant's VMs."""

from __future__ import annotations

from blixard.model.base import Value

PROTOCOLS = ("any", "tcp", "udp", "icmp")
RULES_MAX = 100
"""The maximum number of rules in each direction of a group."""
GROUPS_PER_VM_MAX = 16


class SecurityRule(Value, frozen=True):
    """Allows connections. An empty field matches everything.

    :param protocol: one of `PROTOCOLS`. ``icmp`` includes ICMPv6.
    :param ports: the destination port, or a range such as ``8000-8099``. Requires TCP or UDP.
        A request may list several with commas, and the group then gets one rule for each.
    :param address: the other side's IPv4 or IPv6 address or subnet.
    :param label: ``KEY=VALUE``. The other side is a VM of the group's tenant with this label.
    """

    protocol: str = ""
    ports: str = ""
    address: str = ""
    label: str = ""

    @property
    def text(self) -> str:
        """The rule in the notation of the CLI, such as ``protocol=tcp,ports=22``."""
        values = ((field, getattr(self, field)) for field in self.__struct_fields__)
        return ",".join(f"{field}={value}" for field, value in values if value)


class SecurityGroupSpec(Value, frozen=True):
    """The definition of a security group.

    A VM accepts only the connections that an `ingress` rule of its groups allows. Outgoing
    connections are unrestricted if none of the VM's groups has an `egress` rule. Otherwise they
    must match an `egress` rule.
    """

    name: str = ""
    description: str = ""
    ingress: tuple[SecurityRule, ...] = ()
    egress: tuple[SecurityRule, ...] = ()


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
