"""Finds libvirt's managed save files, from which a domain resumes at its next start."""

from __future__ import annotations

from pathlib import Path
from typing import Any

SAVE_DIRECTORY = Path("/var/lib/libvirt/qemu/save")
"""The system libvirtd's directory for managed save files. libvirt has no call to read one."""


def save_path(name: str, save_directory: Path = SAVE_DIRECTORY) -> Path:
    """Return the path of the named domain's managed save file, which need not exist."""
    return save_directory / f"{name}.save"


def is_saved(domain: Any) -> bool:
    """Return whether a stopped domain has a managed save. Blocks; may raise libvirtError.

    The file is checked too: libvirt resumes from a file that came from another host, but reports
    such a file only after libvirtd has restarted.
    """
    return bool(domain.hasManagedSaveImage()) or save_path(domain.name(), SAVE_DIRECTORY).exists()
