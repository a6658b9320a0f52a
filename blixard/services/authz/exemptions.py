"""Finds the changes that exempt a VM from its isolation, which only administrators may make.

The checks read commands, so that they cover every method that creates or changes a VM. No I/O.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import isolation
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.security_groups import PutSecurityGroup
from blixard.model.tenant import DEFAULT
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import BY_NAME
from blixard.state.backup import restores
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import upgrade_is_finished


def new_exemption(state: ClusterState, body: c.Body) -> str:
    """Return the field of the spec in which the command adds an exemption, or ''."""
    match body:
        case c.CreateVm():
            return _added(state, None, body.vm.spec, body.vm.owner)
        case c.ImportVm():
            return _added(state, restores.replaced_vm(state, body), body.vm.spec, body.vm.owner)
        case c.ChangeVm() if vm := state.vms.get(body.uuid):
            return _added(state, vm, body.spec, vm.owner if body.tenant is UNSET else body.tenant)
        case PutSecurityGroup() if body.tenant != DEFAULT:
            group = state.security_groups.get(body.spec.name)
            allowed = (group and group.spec.allowed_addresses) or ()
            if not set(body.spec.allowed_addresses or ()).issubset(allowed):
                return "allowed_addresses"
    return ""


def without_exemptions(
    state: ClusterState, spec: VmSpec, tenant: str
) -> tuple[VmSpec, tuple[str, ...]]:
    """Return a backup's or an archive's spec as any caller may create it, and the warnings."""
    names = sorted(_exemptions(state, spec, tenant))
    warnings = tuple(
        f"{spec.name} gets the default of {name}, because only an administrator can exempt a VM "
        "from its isolation"
        for name in names
    )
    return replace(spec, **{name: BY_NAME[name].default for name in names}), warnings


def _added(state: ClusterState, old: VmRecord | None, spec: VmSpec, tenant: str) -> str:
    granted = set() if old is None else isolation.exemptions(old.spec, old.owner)
    return min(_exemptions(state, spec, tenant) - granted, default="")


def _exemptions(state: ClusterState, spec: VmSpec, tenant: str) -> set[str]:
    # No VM can be isolated while a node runs the last release.
    return isolation.exemptions(spec, tenant) if upgrade_is_finished(state) else set()
