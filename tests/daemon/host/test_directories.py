"""Data and images may lie on any disk, and their directories are there for QEMU's user too."""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.daemon.host.directories import create_directories
from tests.support.clusters.seed_node import node_settings
from tests.support.programs.daemon import ROOT

UNIT = ROOT / "packaging" / "systemd" / "blixardd.service"


def test_new_parents_can_be_passed_whatever_the_umask(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    before = os.umask(0o027)
    try:
        create_directories(node_settings(tmp_path / "big" / "disk", "n1"))
    finally:
        os.umask(before)
    for made in ("big", "big/disk", "big/disk/data", "big/disk/data/vms", "big/disk/data/images"):
        assert stat.S_IMODE((tmp_path / made).stat().st_mode) == 0o711, made
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o755, "what was there stays as it is"


CONFINED = """
import sys
from pathlib import Path
from blixard.daemon.host.directories import create_directories
from blixard.model.errors import BlixardError
from tests.support.clusters.seed_node import node_settings
for root in sys.argv[1:]:
    try:
        create_directories(node_settings(Path(root), "n1"))
        print("made")
    except BlixardError as error:
        print(error)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root mounts")
@pytest.mark.skipif(shutil.which("unshare") is None, reason="needs unshare")
def test_what_the_unit_does_not_let_it_write_is_named_with_the_remedy(tmp_path: Path) -> None:
    """As the unit has it: the system is read-only, and any other disk is not."""
    system, disk = tmp_path / "opt", tmp_path / "srv"
    system.mkdir()
    disk.mkdir()
    script = """
    mount --bind "$1" "$1"
    mount -o remount,bind,ro "$1"
    exec "$0" -c "$3" "$1" "$2"
    """
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", script, sys.executable, system, disk, CONFINED],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    refused, made = done.stdout.splitlines()
    assert made == "made"
    assert refused.startswith(f"node.data_dir: cannot make the directory {system}/data: Read-only")
    assert f"ReadWritePaths={system}/data" in refused


def test_the_unit_leaves_disks_to_the_settings() -> None:
    unit = [line for line in UNIT.read_text().splitlines() if not line.startswith("#")]
    assert "ProtectSystem=strict" not in unit
    closed = next(line for line in unit if line.startswith("ReadOnlyPaths="))
    assert not any(place in closed for place in ("/srv", "/mnt", "/var/lib", "/data"))
