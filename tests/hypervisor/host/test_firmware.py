"""Firmware descriptors, as packages install them and administrators override them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.host.firmware import has_uefi


def describe(path: Path, **changes: Any) -> None:
    code = path.parent / "CODE.fd"
    path.parent.mkdir(parents=True, exist_ok=True)
    code.touch()
    descriptor = {
        "interface-types": ["uefi"],
        "mapping": {"device": "flash", "executable": {"filename": str(code), "format": "raw"}},
        "targets": [{"architecture": "x86_64", "machines": ["pc-q35-*"]}],
        "features": ["acpi-s3"],
    }
    path.write_text(json.dumps(descriptor | changes))


def test_plain_uefi_is_found(tmp_path: Path) -> None:
    assert not has_uefi([tmp_path / "absent", tmp_path])
    describe(tmp_path / "60-edk2.json")
    assert has_uefi([tmp_path / "absent", tmp_path])


@pytest.mark.parametrize(
    "changes",
    [
        {"interface-types": ["bios"]},
        {"features": ["secure-boot", "requires-smm"]},
        {"targets": [{"architecture": "aarch64", "machines": ["virt-*"]}]},
        {"targets": [{"architecture": "x86_64", "machines": ["pc-i440fx-*"]}]},
        {"mapping": {"device": "flash", "executable": {"filename": "/nowhere/CODE.fd"}}},
        {"mapping": {"device": "memory", "filename": "/nowhere/OVMF.fd"}},
        {"targets": None},
    ],
)
def test_unsuitable_firmware_is_ignored(tmp_path: Path, changes: dict[str, Any]) -> None:
    describe(tmp_path / "60-edk2.json", **changes)
    assert not has_uefi([tmp_path])


@pytest.mark.parametrize("text", ["", "{", "[]", "7"])
def test_an_earlier_directory_hides_a_later_one(tmp_path: Path, text: str) -> None:
    etc, share = tmp_path / "etc", tmp_path / "share"
    describe(share / "60-edk2.json")
    etc.mkdir()
    (etc / "60-edk2.json").write_text(text)
    assert not has_uefi([etc, share])
    assert has_uefi([share])
