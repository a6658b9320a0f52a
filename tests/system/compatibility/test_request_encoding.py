"""A request that uses no new field means the same to the last release.

Operators upgrade the CLI first, and an older daemon rejects an unknown field. A client therefore
omits each field that has its default, so both versions must have the same defaults.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.test_data import differences
from tests.system.compatibility.version import LAST_RELEASE, run_with

REMOVED_METHODS = (
    *("ListTrash", "AddToTrash", "RestoreFromTrash", "PurgeTrash"),
    *("ListOrphanedDisks", "AdoptDisk", "DiscardForeignDomain"),
)
"""Each has an upgrade step in the changelog."""
PRINT_DEFAULTS = """
import msgspec
from blixard.schema.methods import METHODS

def structs(info):
    if isinstance(info, msgspec.inspect.StructType):
        yield info.cls
    inner = [field.type for field in getattr(info, "fields", ())] + [*getattr(info, "types", ())]
    inner += [getattr(info, name) for name in ("item_type", "value_type") if hasattr(info, name)]
    for each in inner:
        yield from structs(each)

def defaults(cls):
    return {
        field.name: field.default_factory() if field.default is msgspec.NODEFAULT else field.default
        for field in msgspec.structs.fields(cls)
        if not field.required and field.default is not msgspec.UNSET
    }

types = {cls for method in METHODS for cls in structs(msgspec.inspect.type_info(method.request))}
print(msgspec.json.encode({cls.__name__: defaults(cls) for cls in types}).decode())
"""


@pytest.mark.slow
def test_omitted_fields_have_their_released_defaults(tmp_path: Path) -> None:
    released, current = (
        json.loads(run_with(program, "-c", PRINT_DEFAULTS))
        for program in (extract_version(LAST_RELEASE.commit, tmp_path / "earlier"), ROOT)
    )
    assert len(released) > 150 and "NicSpec" in released
    remaining = {name: defaults for name, defaults in released.items() if name in current}
    assert released.keys() - remaining.keys() == {f"{name}Request" for name in REMOVED_METHODS}
    assert list(differences(remaining, current)) == []
