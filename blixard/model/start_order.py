"""Defines whose VMs wait for each other after a boot, in a failover and in a site recovery."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from blixard.model.tenant import DEFAULT


def awaited_tenants(tenant: str) -> set[str]:
    """Return the tenants whose VMs with a lower order start before a VM of `tenant`.

    The default tenant has the services that an administrator runs for all tenants.
    """
    return {tenant, DEFAULT}


def lowest_orders(places: Iterable[tuple[str, int]]) -> dict[str, int]:
    """Return the lowest order of each tenant among pairs of a tenant and an order."""
    return dict(sorted(places, reverse=True))


def has_turn(tenant: str, order: int, unfinished: Mapping[str, int]) -> bool:
    """Return whether a VM may start, given the `lowest_orders` of the unfinished starts."""
    return all(unfinished.get(other, order) >= order for other in awaited_tenants(tenant))
