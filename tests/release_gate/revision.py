"""Identifies the code that the release gate tests."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.release_gate.ledger import TRACKED_PATH, Revision
from tests.support.runner.digests import PRODUCT, files_digest, tree_digest

_WITHOUT_LEDGER = f":!{TRACKED_PATH}"
_IMPORT = re.compile(r"^ *from (tests[\w.]*) import (\([^)]*|.*)", re.MULTILINE)


def current_revision() -> Revision:
    """Return the revision of the working tree."""
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], text=True).strip()
    return Revision(commit, tree_digest(*PRODUCT), tree_digest(".", _WITHOUT_LEDGER))


def all_tests_digest() -> str:
    """Return a digest that changes whenever a stage could select other tests."""
    return tree_digest("tests", "molecule", _WITHOUT_LEDGER)


def support_digest(file: Path) -> str:
    """Return the digest of a test file, its conftest files and the test modules they import."""
    found: set[Path] = set()
    pending = [file, *(directory / "conftest.py" for directory in file.parents)]
    while pending:
        if (module := pending.pop()) not in found and module.is_file():
            found.add(module)
            pending += _possible_imports(module)
    return files_digest(found)


def _possible_imports(module: Path) -> Iterator[Path]:
    for package, names in _IMPORT.findall(module.read_text()):
        path = Path(*package.split("."))
        yield path.with_suffix(".py")
        yield from (path / f"{name}.py" for name in ("__init__", *re.findall(r"\w+", names)))
