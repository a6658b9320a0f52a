"""Declares the RPCs for the usage of hosts and VMs."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.syntax.rule import Rule, optional
from blixard.model.syntax.validate import VM_NAME
from blixard.services.base.rpc import Rpc, bound
from blixard.services.usage import disk_space, local, recent
from blixard.services.usage.service import UsageService
from blixard.services.validation.fields import NODE, OWNER

VM_NAMES_MAX = 1000


def _check_vm_names(names: tuple[str, ...], field: str) -> None:
    if len(names) > VM_NAMES_MAX:
        raise invalid(field, f"{len(names)} names are too many: the maximum is {VM_NAMES_MAX}")
    for index, name in enumerate(names):
        VM_NAME.check(name, f"{field}[{index}]")


def _check_subject(request: r.GetUsageRequest) -> None:
    if request.vm_name and request.node:
        raise invalid("node", "cannot be combined with vm_name: ask for a VM or for a host")
    if not request.vm_name and not request.node:
        raise invalid("vm_name", "missing: the name of a VM, or a node in the field node")


VM_NAMES = Rule(_check_vm_names, {"maxItems": VM_NAMES_MAX, "items": dict(VM_NAME.keywords)})

RPCS = (
    Rpc(
        r.GetUsageRequest,
        bound(UsageService, lambda service: service.get_usage),
        {"vm_name": optional(VM_NAME), **NODE},
        check=_check_subject,
    ),
    Rpc(
        r.ListUsageRequest,
        bound(UsageService, lambda service: service.list_usage),
        {"vm_names": VM_NAMES, **NODE, **OWNER},
    ),
    Rpc(r.GetLocalUsageRequest, local.get_local_usage),
    Rpc(r.ListLocalUsageRequest, local.list_local_usage),
    Rpc(r.GetRecentUsageRequest, recent.get_recent_usage),
    Rpc(
        r.ListDiskSpaceRequest,
        disk_space.list_disk_space,
        {
            "vm_names": VM_NAMES,
            "volume": optional(VM_NAME),
            "pool": optional(VM_NAME),
            **NODE,
            **OWNER,
        },
    ),
    Rpc(r.MeasureLocalDisksRequest, disk_space.measure_local_disks),
)
