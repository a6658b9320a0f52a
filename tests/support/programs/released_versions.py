"""Extracts earlier versions of Blixard from this repository's history."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT


def has_commit(commit: str) -> bool:
    """Return whether this checkout has a Git history that contains the commit."""
    asked = ["git", "-C", ROOT, "cat-file", "-e", f"{commit}^{{commit}}"]
    known = subprocess.run(asked, capture_output=True, check=False).returncode == 0
    return known and (ROOT / ".git").exists()


def extract_version(commit: str, directory: Path, *folders: str) -> Path:
    """Extract the package at `commit` into a new directory, for `DaemonProcess.program`.

    Skips the test if the commit is not available.

    :param folders: directories to extract instead of the package.
    """
    if not has_commit(commit):
        pytest.skip(f"commit {commit} is not in this checkout's history")
    directory.mkdir()
    archive = subprocess.run(
        ["git", "-C", ROOT, "archive", commit, *(folders or ("blixard",))],
        capture_output=True,
        check=True,
    )
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory
