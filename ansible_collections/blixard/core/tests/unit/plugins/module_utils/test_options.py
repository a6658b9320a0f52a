"""Tests that errors name the module's options instead of the API's fields."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._options import option_of
from ansible_collections.blixard.core.plugins.module_utils._vm import SPEC_FIELDS


def test_each_vm_field_is_translated_to_its_option() -> None:
    assert [option_of(f"spec.{field}") for field in SPEC_FIELDS.values()] == list(SPEC_FIELDS)
