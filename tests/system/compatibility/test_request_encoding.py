"""A request that uses no new field is encoded as in the last release.

Operators upgrade the CLI first, and an older daemon rejects an unknown field. The encoding also
identifies a retry that reaches a leader of another version.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT
from tests.support.programs.released_versions import extract_version
from tests.system.compatibility.version import RELEASES, run_with

PRINT_REQUESTS = """
import json, msgspec
from blixard.model.replicated.legacy_json import older_form
from blixard.schema.methods import METHODS
types = {method.request.__name__: method.request for method in METHODS}
print(json.dumps({name: older_form(msgspec.json.encode(types[name]())).decode() for name in types}))
"""


@pytest.mark.slow
def test_empty_requests_have_their_released_encoding(tmp_path: Path) -> None:
    released, current = (
        json.loads(run_with(program, "-c", PRINT_REQUESTS))
        for program in (extract_version(RELEASES[-1].commit, tmp_path / "earlier"), ROOT)
    )
    assert len(released) > 150
    assert {name: current[name] for name in released} == released
