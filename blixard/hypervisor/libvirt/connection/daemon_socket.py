"""Finds the libvirtd socket for a URI in the same way as libvirt's client."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import parse_qs, urlsplit

_DIRECTORY = "/run/libvirt"
_NAMES = ("virtqemud-sock", "libvirt-sock")
"""The modular QEMU daemon takes precedence over the monolithic daemon."""


def socket_path(uri: str) -> str:
    """Return the path of the Unix socket for `uri`."""
    if explicit := parse_qs(urlsplit(uri).query).get("socket"):
        return explicit[0]
    paths = [f"{_DIRECTORY}/{name}" for name in _NAMES]
    return next((path for path in paths if Path(path).exists()), paths[-1])
