"""Validates the definition of a storage pool, without reading the cluster state."""

from __future__ import annotations

from collections.abc import Mapping

from blixard.hypervisor.host.check import check_path
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.pool import ANY_TENANT, DEFAULT_POOL, PoolSpec
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import NO_RULE, Rule, check_fields, optional
from blixard.services.validation import ceph, networks
from blixard.services.validation.fields import TENANT

FIELDS = tuple(name for name in PoolSpec.__struct_fields__ if name != "name")
PATH_MAX = 512
QUOTAS_MAX = 1000
QUOTA_MIB_MAX = 1 << 40


def _check_path(value: str, field: str) -> None:
    if len(value) > PATH_MAX:
        raise invalid(field, f"the path is too long: the maximum is {PATH_MAX} characters")
    if value == "/":
        raise invalid(field, "the root directory cannot be a pool: use a directory below /mnt")
    check_path(field, value)


def _check_quotas(value: Mapping[str, int], field: str) -> None:
    if len(value) > QUOTAS_MAX:
        raise invalid(field, f"too many quotas ({len(value)}): the maximum is {QUOTAS_MAX}")
    for tenant, size_mib in value.items():
        if tenant != ANY_TENANT:
            v.vm_name(tenant, field)
        if not 0 <= size_mib <= QUOTA_MIB_MAX:
            raise invalid(field, f"{size_mib} is out of range: use 0 to {QUOTA_MIB_MAX}")


def _check_mask(value: tuple[str, ...], field: str) -> None:
    for name in value:
        if name != "name" and name not in FIELDS:
            raise invalid(field, f"{v.shown(name)} is not one of {', '.join(FIELDS)}")


MASK = Rule(_check_mask, {"items": {"type": "string", "enum": ["name", *FIELDS]}})
SPEC: Mapping[str, Rule] = {
    "name": v.VM_NAME,
    "path": optional(Rule(_check_path, {"maxLength": PATH_MAX, "pattern": "^/"})),
    "shared": NO_RULE,
    "nodes": networks.SPEC["nodes"],
    "tenant": optional(TENANT),
    "plain_directory": NO_RULE,
    "quotas_mib": Rule(_check_quotas),
    "driver": NO_RULE,
    "ceph_monitors": ceph.MONITORS,
    "ceph_pool": ceph.NAME,
    "ceph_user": ceph.NAME,
    "ceph_data_pool": ceph.NAME,
    "ceph_namespace": ceph.NAME,
    "ceph_secure": NO_RULE,
}


def check_set_pool(request: r.SetPoolRequest) -> None:
    """Check each field of the definition."""
    check_fields(request.spec, SPEC, "spec.")
    if request.spec.name == DEFAULT_POOL:
        raise invalid("spec.name", f"{DEFAULT_POOL} means the data directory: choose another name")


def check_ceph_request(request: r.CheckCephPoolRequest) -> None:
    """Check the settings that another node asks this node to test."""
    check_fields(request.spec, SPEC, "spec.")
    if not request.spec.is_rbd:
        raise invalid("spec.driver", "must be rbd")
    ceph.parse_key(request.ceph_key, ceph.canonical_spec(request.spec).ceph_user or "")
