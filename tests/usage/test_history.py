"""The history files: ranges, a fixed size, damage, and a full disk."""

from __future__ import annotations

import struct
import subprocess
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model.requests import GetLocalUsageReply, Usage, UsageRange
from blixard.usage import rings
from blixard.usage.history import HOST, UsageHistory

DAY_MS = 86_400_000
START_MS = 20_000 * DAY_MS


def add(history: UsageHistory, seconds: int, cpu: float = 1.0, subject: str = HOST) -> None:
    history.add(
        subject, Usage(START_MS + seconds * 1000, cpu_percent=cpu, memory_used_bytes=1 << 34)
    )


def read(history: UsageHistory, usage_range: UsageRange, seconds: int) -> GetLocalUsageReply:
    """Read the host's history just after the sample that starts at `seconds` was taken."""
    return history.read(HOST, usage_range, now_ms=START_MS + seconds * 1000 + 10_001, node="n1")


def offsets(reply: GetLocalUsageReply) -> list[int]:
    return [(point.at_ms - START_MS) // 1000 for point in reply.points]


def test_each_range_averages_its_steps(tmp_path: Path) -> None:
    for seconds in range(0, 4000, 10):
        add(UsageHistory(tmp_path), seconds, cpu=seconds // 300)  # nothing is kept in memory
    history = UsageHistory(tmp_path)
    assert offsets(read(history, UsageRange.HOUR, 3990)) == list(range(400, 4000, 10))
    day = read(history, UsageRange.DAY, 3990)
    assert [point.cpu_percent for point in day.points] == list(range(14))
    assert day.sample_counts == (*[30] * 13, 10)
    week = read(history, UsageRange.WEEK, 3990)
    assert [point.cpu_percent for point in week.points] == [2.5, 8.5, 12.25]
    year = read(history, UsageRange.YEAR, 3990)
    assert year.points[0].cpu_percent == pytest.approx(6.175, abs=0.01)
    assert (year.sample_counts, year.points[0].memory_used_bytes) == ((400,), 1 << 34)


def test_the_file_never_grows_and_old_points_expire(tmp_path: Path) -> None:
    history, days = UsageHistory(tmp_path), range(0, 800 * 86_400, 86_400)
    for seconds in days:
        add(history, seconds)
    assert (tmp_path / "usage/host.rings").stat().st_size == rings.FILE_BYTES == 95_984
    for usage_range, count in zip(UsageRange, (1, 1, 7, 30, 365), strict=True):
        assert offsets(read(history, usage_range, days[-1])) == list(days[-count:])
    assert not read(history, UsageRange.WEEK, days[-1] + 8 * 86_400).points


def test_a_clock_that_was_wrong_leaves_no_points_in_the_future(tmp_path: Path) -> None:
    history = UsageHistory(tmp_path)
    for seconds in (0, 10, 86_400 * 900 + 1000, 20, 30):
        add(history, seconds)
    assert offsets(read(history, UsageRange.HOUR, 30)) == [0, 10, 20, 30]


def test_damage_costs_only_the_damaged_records(tmp_path: Path) -> None:
    history, path = UsageHistory(tmp_path), tmp_path / "usage/host.rings"
    for seconds in (0, 10, 20, 30):
        add(history, seconds)
    content = bytearray(path.read_bytes())
    content[rings.OPEN_RECORDS_BYTES + rings.RECORD_BYTES + 9] ^= 1
    path.write_bytes(content)
    assert offsets(read(history, UsageRange.HOUR, 30)) == [0, 20, 30]
    for remains in (b"", b"\xff" * 100):
        path.write_bytes(remains)
        assert not read(history, UsageRange.HOUR, 30).points
        add(history, 40)
        assert offsets(read(history, UsageRange.HOUR, 40)) == [40]
        assert path.stat().st_size == rings.FILE_BYTES


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    mount = ["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", str(tmp_path)]
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        pytest.skip("mounting a tmpfs is not permitted")
    yield tmp_path
    subprocess.run(["umount", str(tmp_path)], check=True)


def test_an_existing_history_keeps_working_on_a_full_disk(small_disk: Path) -> None:
    history, filler = UsageHistory(small_disk), small_disk / "filler"
    add(history, 0)
    with pytest.raises(OSError, match="No space"):
        filler.write_bytes(bytes(1 << 20))
    for seconds in range(10, 3600, 10):
        add(history, seconds)
    assert len(read(history, UsageRange.HOUR, 3590).points) == 360
    with pytest.raises(OSError, match="No space"):
        add(history, 3590, subject="new")
    filler.unlink()
    add(history, 3590, subject="new")
    assert history.read("new", UsageRange.HOUR, now_ms=START_MS + 3_600_000, node="n1").points


def test_a_history_of_version_0_19_is_kept(tmp_path: Path) -> None:
    body = struct.pack("<II10f", START_MS // 10_000, 1, 12.5, *range(1, 10))
    record = body + zlib.crc32(body, 1).to_bytes(4, "little")
    (tmp_path / "usage").mkdir()
    (tmp_path / "usage/host.rings").write_bytes(record.ljust(89_128, b"\0"))
    history, hour = UsageHistory(tmp_path), next(iter(UsageRange))
    (old,) = read(history, hour, 0).points
    assert old == Usage(START_MS, "n1", 12.5, *range(1, 10))
    history.add(HOST, Usage(START_MS + 10_000, cpu_wait_percent=2.25))
    assert read(history, hour, 10).points == (
        old,
        Usage(START_MS + 10_000, "n1", cpu_wait_percent=2.25),
    )
