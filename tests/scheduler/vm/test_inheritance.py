"""Each field of a VM follows its class in a copy and in a restore."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.ha import HaMode
from blixard.model.standby import Protect
from blixard.model.vm import Autostart, VmSpec
from blixard.model.vm_fields import FIELDS, Field, FieldClass
from blixard.scheduler.vm.identity import for_copy, for_restore
from tests.model.test_vm_fields import example

SHAPED = {"name", "nics", "network_config", "placement", "generation_id", "dhcp_identifier"}
SHAPED |= {"isolation"}
"""Fields of which a part follows another class. The tests of the operations cover them."""


@pytest.mark.parametrize("row", [f for f in FIELDS if f.name not in SHAPED], ids=lambda f: f.name)
def test_a_field_follows_its_class(row: Field) -> None:
    value = example(row)
    assert value not in (row.empty, row.default)
    spec = replace(VmSpec(), **{row.name: value})

    def has_value(result: VmSpec) -> bool:
        return bool(getattr(result, row.name) == value)

    is_hardware = row.field_class is FieldClass.HARDWARE
    is_policy = row.field_class is FieldClass.POLICY
    assert has_value(for_copy(spec)) == (is_hardware or row.is_copied)
    assert has_value(for_restore(spec, None, keep_identity=True))
    assert has_value(for_restore(spec, VmSpec(), keep_identity=True)) != is_policy
    assert has_value(for_restore(VmSpec(), spec, keep_identity=True)) == is_policy
    assert has_value(for_restore(VmSpec(), spec, keep_identity=False)) != is_hardware


def test_protection_stays_with_the_vm_and_its_filter_also_confines_a_copy() -> None:
    filtered = VmSpec(security_groups=("db",))
    protected = replace(
        filtered, ha=HaMode.RESTART, protect=Protect(copies=1), autostart=Autostart.ALWAYS
    )
    assert for_restore(VmSpec(), protected, keep_identity=True) == protected
    assert for_copy(protected) == for_copy(filtered) != for_copy(VmSpec())
