"""Detects UEFI firmware on this host from QEMU's firmware descriptor files.

The format is specified in QEMU's docs/interop/firmware.json, which libvirt also follows.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

DIRECTORIES = (Path("/etc/qemu/firmware"), Path("/usr/share/qemu/firmware"))


class _Firmware(NamedTuple):
    features: frozenset[str]
    template: Path | None


def has_uefi(directories: Iterable[Path] = DIRECTORIES) -> bool:
    """Return whether UEFI firmware without secure boot is installed for q35 machines."""
    return any("secure-boot" not in firmware.features for firmware in _installed(directories))


def secure_boot_template(directories: Iterable[Path] = DIRECTORIES) -> Path | None:
    """Return the variable store that libvirt copies for a new guest with secure boot, if any."""
    for firmware in _installed(directories):
        if {"secure-boot", "enrolled-keys"} <= firmware.features:
            return firmware.template
    return None


def _installed(directories: Iterable[Path]) -> Iterator[_Firmware]:
    """Return the UEFI firmware for q35 machines, in libvirt's order of preference.

    A descriptor in an earlier directory overrides a descriptor of the same name in a later
    directory. An empty file disables the descriptor of that name.
    """
    descriptors: dict[str, Path] = {}
    for directory in directories:
        for path in directory.glob("*.json"):
            descriptors.setdefault(path.name, path)
    return filter(None, (_read_descriptor(descriptors[name]) for name in sorted(descriptors)))


def _read_descriptor(path: Path) -> _Firmware | None:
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
        uefi = "uefi" in descriptor["interface-types"]
        template = descriptor["mapping"].get("nvram-template")
        firmware = _Firmware(
            frozenset(descriptor["features"]), Path(template["filename"]) if template else None
        )
    except (OSError, ValueError, KeyError, TypeError):
        return None  # another kind of firmware, or not a descriptor
    is_suitable = uefi and any("q35" in machine for machine in machines) and code.exists()
    return firmware if is_suitable else None
