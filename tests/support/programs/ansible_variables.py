"""The environment variables with which tests run Ansible on this machine."""

from __future__ import annotations

import os
from pathlib import Path

FAST_STARTUP = {"PYTHONPATH": str(Path(__file__).with_name("ansible_startup"))}
"""Activates ansible_startup/sitecustomize.py."""


def local_environment(home: Path, **variables: str) -> dict[str, str]:
    """Return this process's environment, with Ansible's own files in `home`."""
    return {**os.environ, **FAST_STARTUP, "ANSIBLE_HOME": str(home), **variables}
