"""Chooses the resources of a playbook: the requested resources and their dependencies. Pure."""

from __future__ import annotations

from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import ExportPlaybookRequest
from blixard.model.vm_fields import SETTINGS, Kind
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState


class Section(StrEnum):
    """A kind of resource that a playbook declares besides VMs. Warnings show the value."""

    SETTINGS = "cluster settings"
    POOLS = "pools"
    NETWORKS = "networks"
    SECURITY_GROUPS = "security groups"
    DEVICE_CLASSES = "device classes"
    IMAGES = "images"
    VOLUMES = "volumes"
    SCHEDULES = "backup schedules"
    NOTIFICATION_TARGETS = "notification targets"
    OFFSITE_COPIES = "off-site copies"
    QUOTAS = "quotas"
    POLICIES = "policies"


class Selection(NamedTuple):
    """The content of a playbook. `names` has sorted keys of the state's tables.

    A section that the playbook does not cover has no entry in `names`.
    """

    title: str
    vms: list[VmRecord]
    names: dict[Section, list[str]]
    warnings: list[str]


_Names = dict[Section, set[str]]
_IMAGE_FIELDS = [field.name for field in SETTINGS if field.kind is Kind.IMAGE]
_CLUSTER_SECTIONS = {
    Section.SETTINGS,
    Section.OFFSITE_COPIES,
    Section.NOTIFICATION_TARGETS,
    Section.POLICIES,
}
_TENANT_SECTIONS = {Section.SECURITY_GROUPS, Section.IMAGES, Section.VOLUMES, Section.SCHEDULES}
"""What a caller who is limited to tenants can manage. Other tasks would fail for that caller."""


def select(
    state: ClusterState,
    request: ExportPlaybookRequest,
    caller_tenants: Collection[str],
    denied: Collection[Section],
) -> Selection:
    """Return the resources that a request selects, without the `denied` sections.

    :param state: the state, scoped to `caller_tenants`.
    :raises BlixardError: NOT_FOUND if a filter matches nothing.
    """
    owners = _owners(state, caller_tenants)
    vms = _select_vms(state, request)
    requested: _Names = {}
    if request.vms or request.labels:
        title = "the selected VMs"
    elif tenants := [request.tenant] if request.tenant else sorted(caller_tenants):
        title = f"tenant {', '.join(tenants)}"
        for section in owners.keys() - _CLUSTER_SECTIONS:
            requested[section] = {key for key, owner in owners[section].items() if owner in tenants}
    else:
        title = "the cluster"
        requested = {section: set(table) for section, table in owners.items()}

    readable = {section: keys for section, keys in requested.items() if section not in denied}
    if request.tenant and not vms and not any(readable.values()):
        message = f"tenant {request.tenant} has no resources: check the name"
        raise BlixardError(Code.NOT_FOUND, message, field="tenant")
    needed = _dependencies(state, vms, readable, denied)
    names, warnings = {}, []
    for section in Section:
        if section not in requested and not needed.get(section):
            continue
        if section in denied:
            warnings.append(f"the playbook has no {section}, because you may not read them")
            continue
        wanted = requested.get(section, set()) | needed.get(section, set())
        names[section] = sorted(wanted.intersection(owners.get(section, ())))
        if missing := sorted(wanted.difference(names[section])):
            warnings.append(f"these {section} must already exist: {', '.join(missing)}")
    return Selection(title, vms, names, warnings)


def _owners(state: ClusterState, caller_tenants: Collection[str]) -> dict[Section, dict[str, str]]:
    """Return the tenant of each resource that the playbook can declare, or '' if it has none."""
    owners: dict[Section, dict[str, str]] = {
        Section.SETTINGS: {},
        Section.POOLS: {name: pool.spec.tenant for name, pool in state.pools.items()},
        Section.NETWORKS: {name: network.spec.tenant for name, network in state.networks.items()},
        Section.SECURITY_GROUPS: {
            name: group.tenant for name, group in state.security_groups.items()
        },
        Section.IMAGES: {key: image.owner for key, image in state.images.items()},
        Section.VOLUMES: {
            name: volume.owner
            for name, volume in state.volumes.items()
            if not (volume.deleting or _is_temporary(state, name))
        },
        Section.SCHEDULES: {name: schedule.tenant for name, schedule in state.schedules.items()},
        Section.OFFSITE_COPIES: dict.fromkeys(state.offsite_copies, ""),
        Section.QUOTAS: {tenant: tenant for tenant in state.quotas},
        Section.POLICIES: dict.fromkeys(state.policies, ""),
    }
    if (
        targets := state.notifications.targets
    ):  # Otherwise most callers would get a useless warning.
        owners[Section.NOTIFICATION_TARGETS] = dict.fromkeys(targets, "")
    if state.device_classes:
        owners[Section.DEVICE_CLASSES] = dict.fromkeys(state.device_classes, "")
    if not caller_tenants:
        return owners
    return {
        section: {key: owner for key, owner in owners[section].items() if owner in caller_tenants}
        for section in _TENANT_SECTIONS
    }


def _is_temporary(state: ClusterState, volume: str) -> bool:
    """Return whether a volume belongs to the temporary VM of a restore drill."""
    vm = state.vm_by_volume(volume)
    return vm is not None and bool(vm.drill)


def _select_vms(state: ClusterState, request: ExportPlaybookRequest) -> list[VmRecord]:
    names = set(request.vms)
    vms = [
        vm
        for vm in state.vms_sorted()
        if not vm_activities.has_effect(vm, Effect.REMOVES_VM)
        and request.tenant in {"", vm.owner}
        and (not names or vm.name in names)
    ]
    if missing := names - {vm.name for vm in vms}:
        scope = f" in tenant {request.tenant}" if request.tenant else ""
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {min(missing)}{scope}", field="vms")
    vms = [vm for vm in vms if request.labels.items() <= vm.spec.labels.items()]
    if request.labels and not vms:
        raise BlixardError(Code.NOT_FOUND, "no VM has all of these labels", field="labels")
    return vms


def _dependencies(
    state: ClusterState, vms: list[VmRecord], requested: _Names, denied: Collection[Section]
) -> _Names:
    """Return the resources that the VMs and the requested resources refer to."""
    specs = [vm.spec for vm in vms]
    volumes = {disk.volume for spec in specs for disk in spec.disks}
    pools = {spec.pool for spec in specs}
    if Section.VOLUMES not in denied:
        for name in volumes.union(requested.get(Section.VOLUMES, ())):
            if volume := state.volumes.get(name):
                pools.add(volume.pool or "")
    networks = {nic.network for spec in specs for nic in spec.nics}
    groups = {name for spec in specs for name in spec.security_groups}
    return {
        Section.POOLS: pools - {""},
        # The other networks are built in, or belong to the configuration of the nodes.
        Section.NETWORKS: networks.intersection(state.networks),
        Section.SECURITY_GROUPS: set(groups_in_dependency_order(state, groups)),
        Section.IMAGES: {getattr(spec, name) for spec in specs for name in _IMAGE_FIELDS} - {""},
        Section.DEVICE_CLASSES: {name for spec in specs for name in spec.devices},
        Section.VOLUMES: volumes,
    }


def groups_in_dependency_order(state: ClusterState, names: Collection[str]) -> list[str]:
    """Return security groups, each preceded by the groups that its rules name.

    A cycle is broken at any point, because a rule may name a group that does not exist yet.
    """
    groups = state.security_groups
    ordered: dict[str, None] = {}
    visited = set()
    stack = sorted((name for name in names if name in groups), reverse=True)
    while stack:
        if stack[-1] in visited:
            ordered[stack.pop()] = None
            continue
        visited.add(stack[-1])
        group = groups[stack[-1]]
        named = {rule.group for rule in (*group.spec.ingress, *group.spec.egress) if rule.group}
        stack += sorted(
            name
            for name in named - visited
            if name in groups and groups[name].tenant == group.tenant
        )
    return list(ordered)
