"""Digests of the working tree. They select CI's turn, and bind the release gate to the code."""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

PRODUCT = (
    "ansible_collections",
    "awx",
    "blixard",
    "constraints",
    "packaging",
    "playbooks",
    "pyproject.toml",
    "scripts/build-release",
    "scripts/build-wheel",
    "scripts/release",
    "scripts/web/package-lock.json",
    ":!ansible_collections/blixard/core/changelogs",
    ":!ansible_collections/blixard/core/tests",
    ":!*.md",
    ":!*.rst",
)
"""The Git pathspecs of the code that users run, and of the code that packages it."""


def files_digest(files: Iterable[Path]) -> str:
    """Return a digest of the files' names and contents."""
    digest = hashlib.sha256()
    for file in sorted(set(files)):
        digest.update(bytes(file) + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()[:12]


def tree_digest(*pathspecs: str) -> str:
    """Return the digest of the files that Git does not ignore. A commit does not change it."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *pathspecs]
    names = os.fsdecode(subprocess.check_output(command)).split("\0")
    return files_digest(filter(Path.is_file, map(Path, names)))
