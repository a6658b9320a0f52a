"""Asks Git which code the release gate tests."""

from __future__ import annotations

import subprocess

_PRODUCT = (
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


def current_commit() -> str:
    """Return the abbreviated hash of HEAD."""
    return subprocess.check_output(["git", "rev-parse", "--short=10", "HEAD"], text=True).strip()


def has_product_changed(commit: str) -> bool:
    """Return whether the working tree has another product, or Git no longer has the commit."""
    command = ["git", "diff", "--quiet", commit, "--", *_PRODUCT]
    return subprocess.run(command, stderr=subprocess.DEVNULL, check=False).returncode != 0
