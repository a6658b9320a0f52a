"""The pages agree with the code: links lead somewhere, and quoted messages are the code's."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from blixard.config.keys import KEYS
from blixard.model.vm_fields import FIELDS

ROOT = Path(__file__).parents[2]
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
TROUBLE = (ROOT / "docs" / "troubleshooting.md").read_text()
# What stands for a value in a quoted message, and messages of QEMU, libvirt, OpenSSL, the kernel.
_VALUE = re.compile(r"\.\.\.|\b[A-Z]+(?::[A-Z]+)*\b|\bunix:\S*|\bNAME\b")
_FOREIGN = (
    "Permission denied",
    "Cannot allocate memory",
    "in use",
    "Could not open",
    "certificate verify failed",
)


@pytest.mark.parametrize("page", PAGES, ids=lambda path: path.name)
def test_links_lead_somewhere(page: Path) -> None:
    for target in re.findall(r"\]\(([^)#\s]+)\)", page.read_text()):
        if "://" not in target:
            assert (page.parent / target).exists(), target


def texts() -> str:
    """Every string of the package, the constant parts of f-strings included, and libvirt's hook."""
    found = [(ROOT / "packaging" / "libvirt" / "hooks" / "qemu.d" / "blixard").read_text()]
    for path in (ROOT / "blixard").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                found.append(node.value)
    return "\n".join(found)


def test_messages_are_those_of_the_code() -> None:
    known = texts()
    quoted = re.findall(r"^\| `([^`]+)`", TROUBLE, re.MULTILINE)
    assert len(quoted) > 20
    for message in quoted:
        fragments = [part.strip(" :") for part in _VALUE.split(message)]
        for fragment in fragments:
            if len(fragment) < 8 or any(foreign in fragment for foreign in _FOREIGN):
                continue
            assert fragment in known, (message, fragment)


def test_settings_that_pages_name_exist() -> None:
    tables = {key.path[0] for key in KEYS.values()}
    for page in ("troubleshooting.md", "failure-model.md"):
        named = re.findall(r"`([a-z_]+(?:\.[a-z_]+)+)", (ROOT / "docs" / page).read_text())
        for name in named:
            if name.split(".")[0] in tables and not name.endswith((".toml", ".md")):
                assert name in KEYS, name


def test_tests_that_pages_name_exist() -> None:
    for name in re.findall(r"`(tests/[^`]+)`", (ROOT / "docs" / "failure-model.md").read_text()):
        assert (ROOT / name).exists(), name


def test_each_contract_suite_and_field_is_among_the_features() -> None:
    page = (ROOT / "docs" / "features.md").read_text()
    for suite in sorted((ROOT / "tests" / "vm").glob("test_*_contract.py")):
        assert f"(../tests/hypervisor/{suite.name})" in page
    for field in FIELDS:
        assert f"`{field.name}`" in page.partition("## When a change")[2], field.name
