"""Which files in a VM's directory count as unfinished work of a migration."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host.layout import VmFiles


def test_a_missing_directory_has_no_migration_files(tmp_path: Path) -> None:
    files = VmFiles(tmp_path / "missing")
    assert not files.has_migration_files()
    assert files.split_files() == []


@pytest.mark.parametrize(
    ("name", "is_split"),
    [
        ("overlay-root.qcow2", True),
        ("changes-root.qcow2", True),
        ("merge.note", True),
        ("rollback.note", False),
        ("snapshots.note", False),
    ],
)
def test_a_migration_file_is_found_among_others(tmp_path: Path, name: str, is_split: bool) -> None:
    files = VmFiles(tmp_path)
    for path in (files.disk, files.seed, files.base_note, files.snapshot_state("before")):
        path.touch()
    assert not files.has_migration_files()
    (tmp_path / name).touch()
    assert files.has_migration_files()
    assert files.split_files() == ([tmp_path / name] if is_split else [])
