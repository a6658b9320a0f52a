"""The collection's integration targets against a real node."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.programs.daemon import ROOT, DaemonProcess

pytestmark = [pytest.mark.libvirt, pytest.mark.slow, pytest.mark.timeout(1800)]


def test_every_target_passes(node: DaemonProcess, guest_image: Path) -> None:
    clean = {k: v for k, v in os.environ.items() if not k.startswith(("ANSIBLE_", "BLIXARD_"))}
    result = subprocess.run(
        [ROOT / "scripts" / "check-collection-live"],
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
