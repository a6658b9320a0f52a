"""Defines the commands that change security groups."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.security_group import SecurityGroupSpec


class PutSecurityGroup(Value, frozen=True, tag="put_security_group"):
    """Creates a group, or changes a group that is at `expect_revision` (0 for a new group)."""

    spec: SecurityGroupSpec
    tenant: str
    expect_revision: int = 0


class DropSecurityGroup(Value, frozen=True, tag="drop_security_group"):
    """Deletes a tenant's group. Rejected while a VM is in the group."""

    name: str
    tenant: str
