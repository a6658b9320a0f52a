"""The YAML in diffs equals PyYAML's output, byte for byte."""

from __future__ import annotations

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from blixard.services.base import yaml_text
from blixard.services.base.yaml_text import dump

WORDS = st.one_of(
    st.text(max_size=12),
    st.text(alphabet="aeflnorstuyNTO0123456789xeE_.:+-/@~#' \n", max_size=12),
    st.sampled_from(
        ["", "yes", "null", "1_0", "0x1f", "12:30:45", "2024-01-02", "1e3", "a:", "x" * 130]
    ),
)
SCALARS = st.one_of(WORDS, st.integers(), st.booleans(), st.none(), st.floats(allow_nan=False))
MAPPINGS = st.dictionaries(WORDS, SCALARS, max_size=3)
VALUES = st.one_of(
    SCALARS, MAPPINGS, st.lists(st.one_of(SCALARS, MAPPINGS, st.lists(WORDS)), max_size=3)
)


def by_pyyaml(value: object) -> str:
    return str(yaml.safe_dump(value, sort_keys=False, allow_unicode=True))


@given(st.dictionaries(WORDS, VALUES, max_size=4))
def test_every_document_equals_the_output_of_pyyaml(value: dict[str, object]) -> None:
    assert dump(value) == by_pyyaml(value)


VM = {
    "state": "started",
    "name": "web-1",
    "image": "debian:13.1",
    "vcpus": 2,
    "autostart": False,
    "labels": {"tier": "web", "on": "yes", "9": "12"},
    "user_data": "sha256:" + "0" * 64,
    "nics": [{"network": "user", "mac": "52:54:00:12:34:56"}, {"network": "user", "mac": ""}],
    "tags": [],
    "none": {},
}


def test_ordinary_document_is_written_without_pyyaml(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = by_pyyaml(VM)
    monkeypatch.setattr(yaml_text.yaml, "safe_dump", None)
    assert dump(VM) == expected
    assert "mac: '52:54:00:12:34:56'" in expected
