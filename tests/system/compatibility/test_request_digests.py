"""Until the upgrade is finished, a request has the digest that the last release gives it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.sparse_json import without_defaults
from blixard.schema.methods import METHODS, Effect
from blixard.services.released_request_form import released_form
from blixard.services.validation.version_gate import NEW_FIELDS, NEW_METHODS
from tests.support.programs.released_versions import extract_version
from tests.support.samples import sample
from tests.system.compatibility.version import RELEASES, run_with

PRINT_FORMS = """
import json, sys, msgspec
from blixard.model.replicated.legacy_json import older_form
from blixard.schema.methods import BY_KEY
requests = (msgspec.json.decode(text, type=BY_KEY[key].request) for key, text in json.load(open(sys.argv[1])))
print(json.dumps([older_form(msgspec.json.encode(r, order="deterministic")).decode() for r in requests]))
"""  # noqa: E501


def variants(empty: Value) -> Iterator[Value]:
    """Yield the value with each single field set, also in the values that it contains."""
    yield empty
    full = sample(type(empty))
    for name in sorted({*empty.__struct_fields__} - NEW_FIELDS.get(type(empty), frozenset())):
        if isinstance(inner := getattr(empty, name), Value):
            yield from (replace(empty, **{name: variant}) for variant in variants(inner))
        else:
            yield replace(empty, **{name: without_new_fields(getattr(full, name))})


def without_new_fields(value: object) -> object:
    """Reset the fields that the last release lacks, also in the items of a list."""
    if isinstance(value, tuple):
        return tuple(map(without_new_fields, value))
    if isinstance(value, Value) and (new := NEW_FIELDS.get(type(value))):
        return replace(value, **{name: getattr(type(value)(), name) for name in new})
    return value


@pytest.mark.slow
def test_the_last_release_computes_the_same_digests(tmp_path: Path) -> None:
    requests = [
        (method.key, request)
        for method in METHODS
        if method.effect is Effect.REPLICATED and method.key not in NEW_METHODS
        for request in variants(method.request())
    ]
    sent = [(key, msgspec.json.encode(without_defaults(r)).decode()) for key, r in requests]
    (file := tmp_path / "requests.json").write_text(json.dumps(sent))
    program = extract_version(RELEASES[-1].commit, tmp_path / "released")
    released = json.loads(run_with(program, "-c", PRINT_FORMS, str(file)))
    assert len(released) > 500
    assert [released_form(request).decode() for _, request in requests] == released
