"""The reference page and the sample file list every setting."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

from blixard.config import reference
from blixard.config.checks import UNIMPLEMENTED
from blixard.config.keys import KEYS, validation_error
from blixard.config.layers import SHORT_VARIABLES, VARIABLES
from blixard.config.loader import load

ROOT = Path(__file__).parents[2]
SAMPLE = ROOT / "packaging/blixard.toml"


def test_reference_page_is_current_and_names_every_key() -> None:
    page = (ROOT / "docs/reference/configuration.md").read_text()
    assert page == reference.docs()
    for key in KEYS.values():
        assert f"| `{key.name}` |" in page
        assert key.description
    for name in UNIMPLEMENTED:
        assert "*Not yet: " in next(line for line in page.splitlines() if f"`{name}`" in line)


def test_sample_is_current_and_loads_unmodified() -> None:
    assert SAMPLE.read_text() == reference.sample()
    result = load(SAMPLE, {}, {}, host_name=lambda: "h")
    assert (dict(result.sources), result.warnings) == ({}, ())


def test_sample_lists_every_key_with_its_default(tmp_path: Path) -> None:
    bare = re.sub(r"^#(?=[a-z_]+ = )", "", SAMPLE.read_text(), flags=re.MULTILINE)
    path = tmp_path / "all.toml"
    path.write_text(bare)
    result = load(path, {}, {}, host_name=lambda: "h")
    assert set(result.sources) == set(KEYS)
    assert result.settings == load(None, {}, {}, host_name=lambda: "h").settings
    document = tomllib.loads(bare)
    for key in KEYS.values():
        value: object = document
        for part in key.path:
            assert isinstance(value, dict)
            value = value[part]
        assert value == key.default


def test_every_default_is_a_value_that_its_key_accepts() -> None:
    assert [key.name for key in KEYS.values() if validation_error(key, key.default)] == []


def test_every_variable_names_one_key() -> None:
    assert len(VARIABLES) == len(KEYS)
    assert set(SHORT_VARIABLES.values()) <= set(KEYS)
    assert not set(SHORT_VARIABLES) & set(VARIABLES)
    assert set(UNIMPLEMENTED) <= set(KEYS)
