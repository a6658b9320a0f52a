"""The YAML in diffs is readable, and keeps the type of every value."""

from __future__ import annotations

import yaml
from hypothesis import given
from hypothesis import strategies as st

from blixard.services.base.yaml_text import dump

WORDS = st.one_of(
    st.text(max_size=12),
    st.text(alphabet="aeflnorstuyNTO0123456789xeE_.:+-/@~#' \n", max_size=12),
    st.sampled_from(
        ["", "yes", "null", "1_0", "0x1f", "12:30:45", "2024-01-02", "1e3", "a:", "x" * 130]
    ),
)


@given(st.dictionaries(WORDS, st.one_of(WORDS, st.lists(WORDS, max_size=3)), max_size=4))
def test_text_is_read_back_as_the_same_text(value: dict[str, object]) -> None:
    assert yaml.safe_load(dump(value)) == value


def test_document_has_block_style_in_the_given_order_without_aliases() -> None:
    groups = ["web"]
    nics = [{"mac": "52:54:00:12:34:56", "groups": groups}, {"groups": groups}]
    assert dump({"name": "web-1", "description": "Büro", "nics": nics}).splitlines() == [
        "name: web-1",
        "description: Büro",
        "nics:",
        "- mac: '52:54:00:12:34:56'",
        "  groups:",
        "  - web",
        "- groups:",
        "  - web",
    ]
