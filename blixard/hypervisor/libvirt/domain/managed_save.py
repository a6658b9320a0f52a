"""Finds libvirt's managed save files, from which a domain resumes at its next start."""

from __future__ import annotations

from pathlib import Path
from typing import Any

SAVE_DIRECTORY = Path("/var/lib/libvirt/qemu/save")
"""The system libvirtd's directory for managed save files. libvirt has no call to read them."""


def save_path(name: str, save_directory: Path = SAVE_DIRECTORY) -> Path:
    """Return the path of the named domain's managed save file, which need not exist."""
    return save_directory / f"{name}.save"


def is_saved(domain: Any) -> bool:
    """Return whether a stopped domain has a managed save. Blocks; may raise libvirtError.

    This function asks libvirt and also looks for the save file. If the file was copied from another
    host, libvirt resumes the guest from it, but `hasManagedSaveImage` stays false until libvirtd
    has restarted.
    """
    return bool(domain.hasManagedSaveImage()) or save_path(domain.name(), SAVE_DIRECTORY).exists()
