"""Recognizes user-data for Ignition and Talos, and finds mistakes that make guests ignore it."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from blixard.cloud_init.first_boot import HEADER, kind_of
from blixard.cloud_init.yaml_nodes import InvalidYaml, entries, parse_root
from blixard.model.syntax.text_files import with_line_feeds

BUTANE_PROBLEM = (
    "this is a Butane configuration, which no guest reads: convert the file with "
    "'butane --strict config.bu > config.ign', and use the result as the user-data"
)

_BUTANE_VARIANTS = ("fcos", "fiot", "flatcar", "openshift", "r4e", "rhcos")
_KEYWORD = re.compile("ignition|variant|v1alpha1")


def is_ignition(text: str) -> bool:
    """Return whether the text is meant as Ignition's JSON.

    The text need not be valid. Ignition then stops the boot and shows the error, whereas a guest
    without any configuration would use up its first boot.
    """
    return text.lstrip().startswith("{") and '"ignition"' in text


def is_butane(text: str) -> bool:
    """Return whether the text is a Butane configuration, the source format for Ignition's JSON."""
    top = _top_level(text)
    return top.get("variant") in _BUTANE_VARIANTS and "version" in top


def problems(text: str) -> Iterator[str]:
    """Yield the problems in the text, with line numbers. Values may be secret and are omitted."""
    if is_butane(text):
        yield f"line 1: {BUTANE_PROBLEM}"
    elif is_ignition(text):
        try:
            json.loads(text)
        except (ValueError, RecursionError) as error:
            yield f"line {getattr(error, 'lineno', 1)}: invalid JSON, which Ignition rejects"
    elif "ignition" in (top := _top_level(text)):
        yield "line 1: Ignition reads only JSON, without a header line: convert this user-data"
    elif kind_of(text) == HEADER and top.get("version") == "v1alpha1" and "machine" in top:
        yield f"line 1: Talos ignores user-data that begins with {HEADER}: remove this line"


def _top_level(text: str) -> dict[str, object]:
    """Return the top-level entries of a YAML document that could be in one of these formats."""
    if kind_of(text) not in {"", HEADER} or not _KEYWORD.search(text):
        return {}
    try:
        return {key.value: node.value for key, node in entries(parse_root(with_line_feeds(text)))}
    except InvalidYaml:
        return {}
