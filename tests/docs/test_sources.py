"""No file tells a user to install Blixard from an address that the project does not own.

The project has no account on GitHub, PyPI, Ansible Galaxy or a container registry. Anyone can
publish something under its name there.
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Options and other packages may come first, also on a continuation line.
_ARGUMENTS = r"""(?:[ \t]+[-\w=.'"]+)*?\s+['"]?"""
FOREIGN = re.compile(
    "|".join(
        (
            r"(?:github(?:usercontent)?\.com|gitlab\.com|codeberg\.org)[/:]blixard\b",
            r"\(@blixard\)",  # Ansible's documentation links an author to GitHub
            r"\bblixard\[(?:ssh|uvloop|libvirt)",
            rf"""\b(?:pip[3x]?|uv tool) (?:install|wheel|download){_ARGUMENTS}blixard(?![-\w/.])""",
            rf"\bcollection (?:install|download){_ARGUMENTS}blixard\.core\b",
            r"(?:pypi\.org|galaxy\.ansible\.com)/\S*blixard",
            r"(?:docker|quay|ghcr)\.io/blixard\b|\b(?:docker|podman) (?:pull|run) blixard\b",
            r"https?://(?:\w+\.)*blixard\.(?:com|org|net|io|dev)\b(?!/xmlns/)",
        )
    )
)


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs a Git checkout to list the files")
def test_no_file_points_to_a_foreign_source() -> None:
    names = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")
    files = [ROOT / name for name in names if (ROOT / name).is_file()]
    assert ROOT / "README.md" in files
    found = [
        f"{file.relative_to(ROOT)}: {match[0]}"
        for file in files
        if file != Path(__file__)
        for match in FOREIGN.finditer(file.read_text(errors="replace"))
    ]
    assert found == []


@pytest.mark.parametrize(
    ("before", "after", "is_foreign"),
    [
        ("pip install -U ", "", True),
        ("pip install\n'", "[ssh]'", True),
        ("pip install ansible-core ", "==1.0", True),
        ("git clone git@github.com:", "/x.git", True),
        ("ansible-galaxy collection install ", ".core", True),
        ("image: quay.io/", "/ee", True),
        ("https://", ".dev/get.sh", True),
        ("pip install ", "-1.0-py3-none-any.whl", False),
        ("pip install ./", "", False),
        ("https://", ".dev/xmlns/domain/1", False),
        ("registry.example/", "-ee:1", False),
    ],
)
def test_foreign_sources_are_recognized(before: str, after: str, is_foreign: bool) -> None:
    assert bool(FOREIGN.search(f"{before}blixard{after}")) == is_foreign
