"""Parses the mapping from an identity provider's groups to roles and tenants, and applies it."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.syntax import validate

ROLES = (Role.ADMIN, Role.OPERATOR, Role.VIEWER, Role.AUDITOR)
"""The roles that can use the web UI."""


class GroupGrant(NamedTuple):
    """The access of a group's members. An empty `tenant` means all tenants."""

    group: str
    role: Role
    tenant: str


def parse_grant(text: str) -> GroupGrant | None:
    """Parse ``GROUP=ROLE`` or ``GROUP=ROLE:TENANT``. Return None if the text is invalid."""
    # Split at the last "=", because a group can be an LDAP name such as cn=ops,dc=example.
    group, _, access = text.rpartition("=")
    role, colon, tenant = access.partition(":")
    if not group or not group.isprintable() or role not in ROLES:
        return None
    if colon:
        try:
            validate.tenant(tenant)
        except BlixardError:
            return None
    return GroupGrant(group, Role(role), tenant)


def access_of(
    grants: Iterable[GroupGrant], groups: Collection[str]
) -> tuple[Role, tuple[str, ...]] | None:
    """Return the role and tenants (empty: all) of a member of `groups`, or None for no access.

    A session has one role for all its tenants. The first matching grant determines the role, and
    only grants of that role add tenants. If grants of other roles added tenants too, a user who is
    an operator of one tenant and a viewer of all tenants would become an operator of all tenants.
    """
    matching = [grant for grant in grants if grant.group in groups]
    if not matching:
        return None
    role = matching[0].role
    tenants = {grant.tenant for grant in matching if grant.role is role}
    return role, () if "" in tenants else tuple(sorted(tenants))
