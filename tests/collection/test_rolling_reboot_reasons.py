"""The rolling role's why_reboot.sh, on a boot directory and a package database of their own."""

from __future__ import annotations

import os
import platform
import subprocess
from pathlib import Path

import pytest

from tests.collection.conftest import ROOT

SCRIPT = ROOT / "ansible_collections/blixard/core/roles/rolling_migration/files/why_reboot.sh"
INITRAMFS, MICROCODE = f"boot/initrd.img-{platform.release()}", "info/intel-microcode.list"
OF_THIS_MACHINE = {"requested", "libraries"}


def reasons(root: Path, *accepted: str, needrestart: str = "") -> dict[str, str]:
    (root / "needrestart").write_text(f'#!/bin/sh\ncase "$*" in *-w*) echo {needrestart} ;; esac\n')
    (root / "needrestart").chmod(0o755)
    environment = {"PATH": f"{root}:{os.environ['PATH']}", "DPKG_ADMINDIR": str(root)}
    command = ["sh", str(SCRIPT), str(root / "boot"), "0", *accepted]
    lines = subprocess.check_output(command, env=environment, text=True).splitlines()
    found = dict(line.split(" ", 1) for line in lines)
    return {key: text for key, text in found.items() if key not in OF_THIS_MACHINE}


@pytest.mark.parametrize(
    ("file", "key", "text"),
    [
        (INITRAMFS, "initramfs", "the initramfs has been rebuilt since the boot"),
        (MICROCODE, "microcode", "intel-microcode has been updated since the boot"),
    ],
)
def test_a_change_since_the_boot_is_a_reason(
    tmp_path: Path, file: str, key: str, text: str
) -> None:
    path = tmp_path / file
    path.parent.mkdir()
    path.touch()
    assert reasons(tmp_path) == {key: text}
    assert not reasons(tmp_path, key)
    for before_the_boot_or_in_the_future in (1, path.stat().st_mtime + 86400):
        os.utime(path, (1, before_the_boot_or_in_the_future))
        assert not reasons(tmp_path)


@pytest.mark.parametrize(
    ("finding", "keys"),
    [("UCSTA: 1", []), ("UCSTA: 2", ["microcode"]), ("KSTA: 3", ["kernel/needrestart"])],
)
def test_the_findings_of_needrestart_are_reasons(
    tmp_path: Path, finding: str, keys: list[str]
) -> None:
    assert list(reasons(tmp_path, needrestart=f"NEEDRESTART-{finding}")) == keys
