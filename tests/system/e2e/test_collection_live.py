"""The collection's integration targets against a real node."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT, DaemonProcess

pytestmark = [pytest.mark.libvirt, pytest.mark.slow, pytest.mark.timeout(1800)]

GUEST_TARGETS = ("blixard_backup", "blixard_vm_exec", "blixard_vm_snapshot", "blixard_volume")
"""The modules that depend most on the hypervisor. test_quickstart.py runs blixard_vm on libvirt,
and tests/collection runs every module on the fake backend."""


@pytest.mark.parametrize(
    "targets",
    [pytest.param(GUEST_TARGETS, id="guests"), pytest.param((), id="all", marks=pytest.mark.long)],
)
def test_targets_pass(node: DaemonProcess, guest_image: Path, targets: tuple[str, ...]) -> None:
    clean = {k: v for k, v in os.environ.items() if not k.startswith(("ANSIBLE_", "BLIXARD_"))}
    result = subprocess.run(
        [ROOT / "scripts" / "check-collection-live", *targets],
        env={
            **clean,
            "BLIXARD_ENDPOINT": node.endpoint,
            "IMAGE": str(guest_image),
            "VENV": str(Path(sys.executable).parent.parent),
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout[-4000:] + result.stderr[-2000:]
    assert result.stdout.count("failed=0") >= 4
