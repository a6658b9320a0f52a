"""The check that guests' serial logs are bounded in size."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.cli.doctor.facts import GuestLogs, Level
from blixard.cli.doctor.guest_logs import check_settings, gather


def gather_with(
    tmp_path: Path, *, qemu: str | None = None, virtlogd: str | None = None
) -> GuestLogs:
    paths = tmp_path / "qemu.conf", tmp_path / "virtlogd.conf"
    for path, text in zip(paths, (qemu, virtlogd), strict=True):
        if text is not None:
            path.write_text(text)
    return gather(*paths, tmp_path / "logrotate")


def test_libvirt_defaults_apply_when_nothing_is_set(tmp_path: Path) -> None:
    assert gather_with(tmp_path) == GuestLogs(handler="logd", max_bytes=2 << 20, max_backups=3)
    commented = gather_with(tmp_path, qemu='#stdio_handler = "file"\n', virtlogd="# max_size = 0\n")
    assert commented == GuestLogs()


def test_last_setting_wins(tmp_path: Path) -> None:
    logs = gather_with(
        tmp_path,
        qemu='stdio_handler = "logd"\n  stdio_handler="file" # why\n',
        virtlogd="max_size = 1048576\nmax_backups=7\n",
    )
    assert logs == GuestLogs(handler="file", max_bytes=1 << 20, max_backups=7)


def test_unreadable_file_is_a_warning(tmp_path: Path) -> None:
    (tmp_path / "qemu.conf").mkdir()
    (finding,) = check_settings(gather_with(tmp_path))
    assert (finding.level, "qemu.conf" in finding.message) == (Level.WARN, True)


@pytest.mark.parametrize(
    ("logs", "level", "message", "remedy"),
    [
        (GuestLogs(), Level.OK, "at most 8 MiB", ""),
        (GuestLogs(max_bytes=1 << 20, max_backups=0), Level.OK, "at most 1 MiB", ""),
        (GuestLogs(max_bytes=0), Level.WARN, "does not rotate", "max_size"),
        (GuestLogs(handler="file"), Level.WARN, "QEMU writes", "logrotate.d"),
        (GuestLogs(handler="file", logrotate=True), Level.OK, "rotated by", ""),
    ],
)
def test_finding_depends_on_the_log_settings(
    logs: GuestLogs, level: Level, message: str, remedy: str
) -> None:
    (finding,) = check_settings(logs)
    assert finding.level is level
    assert message in finding.message
    assert remedy in finding.remedy and bool(finding.remedy) == bool(remedy)
