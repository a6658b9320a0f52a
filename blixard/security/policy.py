"""Authorizes calls by role and tenant, using static permission tables. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.tenant import SHARED
from blixard.security.principal import Principal


class Permission(StrEnum):
    """The permission that an API method requires."""

    READ = "read"  # state of VMs, images, nodes and operations
    CONSOLE_READ = "console.read"  # guests' output, which may hold their secrets
    VM_WRITE = "vm.write"  # create, change, start, stop and delete VMs; volumes
    IMAGE_WRITE = "image.write"  # upload, import by URL, export, verify and delete images
    IMAGE_IMPORT_PATH = "image.import_path"  # have the daemon read a file of its host
    TOKEN_READ = "token.read"  # noqa: S105 -- not a secret: list tokens, without secrets
    TOKEN_WRITE = "token.write"  # noqa: S105 -- not a secret: issue and revoke tokens
    METRICS = "metrics"  # scrape /metrics
    CONSOLE_WRITE = "console.write"  # type on guests' consoles
    AUDIT_READ = "audit.read"  # read and verify the audit log
    MEMBER_WRITE = "member.write"  # let hosts join, promote voters, remove nodes
    STATE_READ = "state.read"  # copy the complete replicated state; read nodes' settings and logs
    VM_EXEC = "vm.exec"  # run programs, and read and write files, in guests, as their root
    CLUSTER_JOIN = "cluster.join"  # join the cluster
    CLUSTER_RENEW = "cluster.renew"  # renew a node's certificate or lease
    CLUSTER_MIGRATE = "cluster.migrate"  # migrate a guest to this node as part of an operation
    CLUSTER_ENTER = "cluster.enter"  # make a node join or leave a cluster
    VM_ALONE = "vm.alone"  # start a node's VM without quorum
    POLICY_READ = "policy.read"  # list and check policies
    POLICY_WRITE = "policy.write"  # set and delete policies
    QUOTA_WRITE = "quota.write"  # set and remove tenants' quotas
    IMAGE_RULES = "image.rules"  # set the rules for image replicas
    PLATFORM_WRITE = "platform.write"  # set the CPU baseline and machine type of new VMs
    NODE_WRITE = "node.write"  # cordon and drain nodes, and migrate their VMs back
    PLACEMENT_WRITE = "placement.write"  # set the capacity limits and placement rules
    NETWORK_WRITE = "network.write"  # manage cluster networks; exempt VMs from their isolation
    RETENTION_WRITE = "retention.write"  # set how long deleted VMs are retained
    NOTIFICATION_WRITE = "notification.write"  # list, set, test and delete notification targets
    OFFSITE_WRITE = "offsite.write"  # set, start and delete the off-site copies of backup stores
    POOL_WRITE = "pool.write"  # create, change and delete storage pools; manage unused data
    DEVICE_WRITE = "device.write"  # create, change and delete device classes


class Resource(Value, frozen=True):
    """The object on which a permission is checked.

    `tenant` is empty for cluster-wide objects. It is also empty for a list call, because the
    handler filters the list by the caller's tenants. `labels` are sorted ``KEY=VALUE`` strings.
    """

    kind: str
    name: str = ""
    tenant: str = ""
    node: str = ""
    labels: tuple[str, ...] = ()


CLUSTER = Resource(kind="cluster")

_P = Permission
_BY_CALLER_KIND: Mapping[Permission, tuple[str, str]] = {
    _P.CLUSTER_JOIN: ("enrolment", "an enrolment token"),
    _P.CLUSTER_RENEW: ("local", "the daemon of a cluster node"),
    _P.CLUSTER_MIGRATE: ("local", "the daemon of a cluster node"),
    _P.CLUSTER_ENTER: ("unix", "a local caller on the host's Unix socket, without a token"),
    _P.VM_ALONE: ("unix", "a local caller on the host's Unix socket, without a token"),
}
"""Permissions that depend on how the caller authenticated, and not on its role.

Each value is the required `Principal.kind` and a description of that kind for error messages.
"""
BY_ROLE = tuple(permission for permission in Permission if permission not in _BY_CALLER_KIND)
"""Permissions that are granted by roles, tenants and policies."""
_ROLE_PERMISSIONS: Mapping[Role, frozenset[Permission]] = {
    Role.ADMIN: frozenset(BY_ROLE),
    Role.OPERATOR: frozenset(
        {_P.READ, _P.CONSOLE_READ, _P.CONSOLE_WRITE, _P.VM_WRITE, _P.IMAGE_WRITE, _P.METRICS}
        | {_P.VM_EXEC, _P.NODE_WRITE}
    ),
    Role.VIEWER: frozenset({_P.READ, _P.METRICS}),
    Role.AUDITOR: frozenset({_P.READ, _P.TOKEN_READ, _P.METRICS, _P.AUDIT_READ, _P.POLICY_READ}),
    Role.METRICS: frozenset({_P.METRICS}),
}
TENANT_PERMISSIONS = frozenset(
    {_P.READ, _P.CONSOLE_READ, _P.CONSOLE_WRITE, _P.VM_WRITE, _P.VM_EXEC, _P.IMAGE_WRITE}
)
"""Permissions that a tenant-scoped caller can hold. All others are cluster-wide."""
DELEGABLE = frozenset({_P.TOKEN_READ, _P.TOKEN_WRITE, _P.AUDIT_READ})
"""The additional permissions of a delegated token.

A delegated token is limited to certain tenants, and administers those tenants. The token's role
must also grant these permissions. The services that require them show and change only those
tenants' objects.
"""


def has_permission(role: Role, permission: Permission) -> bool:
    """Return whether the role holds the permission."""
    return permission in _ROLE_PERMISSIONS[role]


def includes_role(role: Role, other: Role) -> bool:
    """Return whether `role` holds every permission of `other`."""
    return _ROLE_PERMISSIONS[other] <= _ROLE_PERMISSIONS[role]


def roles_with(permission: Permission) -> tuple[Role, ...]:
    """Return the roles that hold a permission, least privileged first."""
    roles = [role for role in Role if has_permission(role, permission)]
    return tuple(sorted(roles, key=lambda role: len(_ROLE_PERMISSIONS[role])))


def granted(principal: Principal) -> list[Permission]:
    """Return the permissions that a principal's role grants, as limited by its tenants."""
    return [
        permission
        for permission in BY_ROLE
        if principal.role is not None
        and has_permission(principal.role, permission)
        and (not principal.tenants or _is_tenant_permission(principal, permission))
    ]


def check(principal: Principal, permission: Permission, resource: Resource = CLUSTER) -> None:
    """Check that the principal holds the permission on the resource.

    :raises BlixardError: PERMISSION_DENIED, naming the principal, the permission and the roles that
        hold it.
    """
    kind, requirement = _BY_CALLER_KIND.get(permission, ("", ""))
    if kind:
        is_granted = principal.kind == kind
    else:
        is_granted = principal.role is not None and has_permission(principal.role, permission)
    if principal.tenants and not kind and not _is_tenant_permission(principal, permission):
        # Report the tenant restriction before a missing role, because no role would help.
        other = " or a delegated token" if permission in DELEGABLE else ""
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{principal.describe()} is restricted to {', '.join(principal.tenants)}: "
            f"{permission.value} is a cluster-wide permission and requires a token without "
            f"tenants{other}",
        )
    if not is_granted:
        requirement = requirement or "role " + " or ".join(
            role.value for role in roles_with(permission)
        )
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{principal.describe()} lacks the permission {permission.value}; it requires "
            f"{requirement}",
            reason="" if kind else Reason.ROLE_REQUIRED,
        )
    if principal.tenants and not _is_in_tenant_scope(principal, permission, resource):
        tenant_names = ", ".join(principal.tenants)
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{principal.describe()} is restricted to {tenant_names}: {permission.value} is "
            f"denied on resources that belong to {resource.tenant or 'the cluster'}",
        )


def _is_tenant_permission(principal: Principal, permission: Permission) -> bool:
    """Return whether a tenant-scoped principal can hold a permission at all."""
    return permission in TENANT_PERMISSIONS or (principal.delegated and permission in DELEGABLE)


def _is_in_tenant_scope(principal: Principal, permission: Permission, resource: Resource) -> bool:
    """Return whether a tenant-scoped principal can hold a permission on a resource."""
    if not _is_tenant_permission(principal, permission):
        return False
    shared = resource.tenant == SHARED and permission is Permission.READ
    return shared or not resource.tenant or resource.tenant in principal.tenants
