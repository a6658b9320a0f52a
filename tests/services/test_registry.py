"""Every method has exactly one declaration."""

from __future__ import annotations

import pytest

from blixard.model import requests as r
from blixard.schema.methods import BY_KEY, METHODS
from blixard.services.registry import RPCS, index


def test_missing_declaration_is_rejected() -> None:
    with pytest.raises(ValueError, match=r"^MigrateVmRequest: "):
        index(rpc for rpc in RPCS.values() if rpc.request is not r.MigrateVmRequest)


def test_duplicate_declaration_is_rejected() -> None:
    with pytest.raises(ValueError, match=r"^StartVmRequest: "):
        index((*RPCS.values(), RPCS[r.StartVmRequest]))


def test_each_request_type_belongs_to_one_method() -> None:
    assert len(RPCS) == len(METHODS)


def test_rules_and_equivalents_name_existing_fields_and_methods() -> None:
    for method in METHODS:
        assert set(RPCS[method.request].fields) <= set(method.request.__struct_fields__)
        assert set(method.equivalents) <= set(BY_KEY)
