"""Decides which filters a VM's `isolation` setting calls for.

The tenant ``default`` holds the administrators' own VMs, such as routers, so only the VMs of other
tenants are separated and have their addresses filtered.
"""

from __future__ import annotations

from blixard.model.tenant import DEFAULT
from blixard.model.vm import Isolation, VmSpec

FIELDS = frozenset({"isolation", "allow_host_loopback", "allow_duplicate_addresses"})


def blocks_loopback(spec: VmSpec) -> bool:
    """Return whether the guest is kept from its host's loopback address."""
    return spec.isolation is Isolation.STANDARD and not spec.allow_host_loopback


def is_separated(spec: VmSpec, tenant: str) -> bool:
    """Return whether the guest is cut off from the other tenants' guests on nat."""
    return spec.isolation is Isolation.STANDARD and tenant != DEFAULT


def has_address_filter(spec: VmSpec, tenant: str) -> bool:
    """Return whether the guest is kept from using the addresses of other VMs and of gateways."""
    return is_separated(spec, tenant) and not spec.allow_duplicate_addresses


def exemptions(spec: VmSpec, tenant: str) -> set[str]:
    """Return the fields in which the VM has a value that only an administrator may choose."""
    is_exempt = {
        "isolation": spec.isolation is Isolation.NONE,
        "allow_host_loopback": spec.allow_host_loopback,
        "allow_duplicate_addresses": spec.allow_duplicate_addresses and tenant != DEFAULT,
    }
    return {name for name, exempt in is_exempt.items() if exempt}
