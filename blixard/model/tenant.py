"""Names the built-in tenants. Tenants isolate VMs, images, volumes and tokens from each other.

Records store the default tenant as UNSET, so that states without tenants keep their encoding.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType

DEFAULT = "default"
"""The tenant of every resource that specifies no other."""
SHARED = "shared"
"""The tenant whose images all tenants may use. It owns only images."""


def named(stored: str | UnsetType) -> str:
    """Return the tenant name for the value stored in a record."""
    return DEFAULT if stored is UNSET else stored


def stored(name: str) -> str | UnsetType:
    """Return the value to store in a record for a tenant name."""
    return UNSET if name in {"", DEFAULT} else name
