"""Requests and replies of SecurityGroupService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.security_group import SecurityGroup, SecurityGroupEntries, SecurityGroupSpec


class SetSecurityGroupRequest(Value, frozen=True):
    """`update_mask` names the fields of `spec` to apply; if it is empty, all fields apply.

    With `create_only`, the call fails if the group exists.

    `add` and `remove` change single entries. With either, an empty `update_mask` applies no field.
    """

    spec: SecurityGroupSpec = SecurityGroupSpec()
    update_mask: tuple[str, ...] = ()
    tenant: str = ""
    create_only: bool = False
    dry_run: bool = False
    expect_revision: int = 0
    add: SecurityGroupEntries | None = None
    remove: SecurityGroupEntries | None = None


class DeleteSecurityGroupRequest(Value, frozen=True):
    name: str = ""
    dry_run: bool = False
    tenant: str = ""


class GetSecurityGroupRequest(Value, frozen=True):
    name: str = ""


class SecurityGroupReply(Value, frozen=True):
    """`group` is None after a deletion. `before` and `after` are the definitions as YAML."""

    group: SecurityGroup | None = None
    changed: bool = False
    before: str = ""
    after: str = ""
    warnings: tuple[str, ...] = ()


class ListSecurityGroupsRequest(Value, frozen=True):
    tenant: str = ""


class ListSecurityGroupsReply(Value, frozen=True):
    groups: tuple[SecurityGroup, ...] = ()
