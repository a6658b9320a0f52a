"""Adds and removes single labels, and checks a VM against a selector. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.validate import SPEC
from blixard.model.vm_backup import relabelled
from blixard.scheduler.vm.update import DesiredVm


def with_edited_labels(desired: DesiredVm, current: Mapping[str, str]) -> DesiredVm:
    """Return the request with the complete labels that result from its additions and removals.

    :raises BlixardError: INVALID_ARGUMENT if the VM would have too many labels.
    """
    if not (desired.add_labels or desired.remove_labels):
        return desired
    base = desired.spec.labels if "labels" in desired.given else current
    labels = relabelled(base, desired.add_labels, desired.remove_labels)
    SPEC["labels"].check(labels, "add_labels")
    spec = replace(desired.spec, labels=labels)
    return replace(desired, spec=spec, given=desired.given | {"labels"})


def check_selector(vm: VmRecord, selector: Mapping[str, str]) -> None:
    """Raise FAILED_PRECONDITION if a label shows that the VM belongs to another set of VMs."""
    for key, value in selector.items():
        if (current := vm.spec.labels.get(key, value)) != value:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {vm.name} belongs to the set {key}={current}: choose another name",
                field="selector",
                reason=Reason.NAME_IN_USE,
            )
