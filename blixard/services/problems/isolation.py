"""Finds the VMs that have no isolation. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from blixard.model.advice import advise
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import VmRecord
from blixard.model.tenant import DEFAULT
from blixard.model.vm import USER_NETWORK, Isolation
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.feature_levels import upgrade_is_finished


def unisolated_vms(facts: Facts) -> Iterator[Problem]:
    """Report each tenant once, because an upgrade leaves all of its VMs without isolation."""
    if not upgrade_is_finished(facts.state):
        return
    names = defaultdict[str, list[str]](list)
    for vm in filter(_lacks_isolation, facts.state.visible_vms()):
        names[vm.owner].append(vm.name)
    for tenant, vms in names.items():
        detail = "guests on the network user reach their host's loopback address"
        if tenant != DEFAULT:
            detail += ", guests on nat reach other tenants, and all can use other VMs' addresses"
        yield Problem(
            kind=ProblemKind.VMS_NOT_ISOLATED,
            subject=f"tenant/{tenant}",
            severity=Severity.INFO if tenant == DEFAULT else Severity.WARNING,
            summary=f"VMs of tenant {tenant} are not isolated: {join_names(vms)}",
            detail=detail,
            remedy="isolate each VM, once it has the exemptions that it needs, as in "
            + advise(f"vm update {min(vms)} --isolation standard"),
            tenant=tenant,
        )


def _lacks_isolation(vm: VmRecord) -> bool:
    """Return whether isolation would change what the VM can do."""
    if vm.spec.isolation is not Isolation.NONE or vm.deleting:
        return False
    return any(vm.owner != DEFAULT or nic.network == USER_NETWORK for nic in vm.spec.nics)
