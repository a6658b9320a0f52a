"""Applies the classes of the VM fields to the spec of a copied or restored VM. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.placement import PlacementSpec
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import FIELDS, FieldClass


def with_fields_of(spec: VmSpec, other: VmSpec, field_class: FieldClass) -> VmSpec:
    """Return `spec` with the values that `other` has in all fields of one class."""
    names = (field.name for field in FIELDS if field.field_class is field_class)
    return replace(spec, **{name: getattr(other, name) for name in names})


def with_policy_of_copy(spec: VmSpec) -> VmSpec:
    """Return `spec` without the policy that would give a second VM the role of the first."""
    defaults = {
        field.name: field.empty if field.default is None else field.default
        for field in FIELDS
        if field.field_class is FieldClass.POLICY and not field.is_copied
    }
    # Node labels confine the guest, whereas the other placement rules make it a member of a group.
    placement = PlacementSpec(node_labels=spec.placement.node_labels)
    return replace(spec, **defaults | {"placement": placement})
