"""Data and image directories can be on any disk, and QEMU's user can reach them."""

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


def test_new_parent_directories_are_searchable_regardless_of_the_umask(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    before = os.umask(0o027)
    try:
        create_directories(node_settings(tmp_path / "big" / "disk", "n1"))
    finally:
        os.umask(before)
    for created in (
        "big",
        "big/disk",
        "big/disk/data",
        "big/disk/data/vms",
        "big/disk/data/images",
    ):
        assert stat.S_IMODE((tmp_path / created).stat().st_mode) == 0o711, created
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o755, "existing directories keep their mode"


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


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
@pytest.mark.skipif(shutil.which("unshare") is None, reason="needs unshare")
def test_read_only_directory_is_reported_with_a_remedy(tmp_path: Path) -> None:
    """As under the systemd unit, the system directories are read-only and other disks are not."""
    system, disk = tmp_path / "opt", tmp_path / "srv"
    system.mkdir()
    disk.mkdir()
    script = """
    mount --bind "$1" "$1"
    mount -o remount,bind,ro "$1"
    exec "$0" -c "$3" "$1" "$2"
    """
    result = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", script, sys.executable, system, disk, CONFINED],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    refused, created = result.stdout.splitlines()
    assert created == "made"
    assert refused.startswith(
        f"node.data_dir: cannot create the directory {system}/data: Read-only"
    )
    assert f"ReadWritePaths={system}/data" in refused


def test_systemd_unit_leaves_data_disks_writable() -> None:
    unit = [line for line in UNIT.read_text().splitlines() if not line.startswith("#")]
    assert "ProtectSystem=strict" not in unit
    read_only = next(line for line in unit if line.startswith("ReadOnlyPaths="))
    assert not any(place in read_only for place in ("/srv", "/mnt", "/var/lib", "/data"))
