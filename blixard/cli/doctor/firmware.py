"""Detects UEFI firmware on this host from QEMU's firmware descriptor files.

The format is specified in QEMU's docs/interop/firmware.json, which libvirt also follows.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path

DIRECTORIES = (Path("/etc/qemu/firmware"), Path("/usr/share/qemu/firmware"))


def has_uefi(directories: Iterable[Path] = DIRECTORIES) -> bool:
    """Return whether UEFI firmware without secure boot is installed for q35 machines.

    A descriptor in an earlier directory overrides a descriptor of the same name in a later
    directory. An empty file disables the descriptor of that name.
    """
    descriptors: dict[str, Path] = {}
    for directory in directories:
        for path in sorted(directory.glob("*.json")):
            descriptors.setdefault(path.name, path)
    return any(_is_suitable(path) for path in descriptors.values())


def _is_suitable(path: Path) -> bool:
    try:
        text = path.read_text()
        descriptor = json.loads(text) if text.strip() else {}
        code = Path(descriptor["mapping"]["executable"]["filename"])
        machines = [
            machine
            for target in descriptor["targets"]
            if target["architecture"] == "x86_64"
            for machine in target["machines"]
        ]
        uefi = (
            "uefi" in descriptor["interface-types"] and "secure-boot" not in descriptor["features"]
        )
    except (OSError, ValueError, KeyError, TypeError):
        return False  # another kind of firmware, or not a descriptor
    return uefi and any("q35" in machine for machine in machines) and code.exists()
