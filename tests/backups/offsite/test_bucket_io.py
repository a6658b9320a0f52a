"""Reading a bucket file, and cutting ranges out of few requests."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.backups.store_io.protocol import BucketError
from blixard.backups.store_io.s3 import downloads
from blixard.backups.store_io.s3.bucket_file import read_bucket_file
from blixard.backups.store_io.s3.client import Version
from tests.support.vm.backups import seeded_bytes

FILE = """endpoint = "https://s3.example.com/"
bucket = "backups"
prefix = "/site-a"
access_key_id = "key"
secret_access_key = "correct-horse "
"""
OBJECT = seeded_bytes("object", 1000)


def write(tmp_path: Path, text: str, encoding: str = "utf-8") -> Path:
    path = tmp_path / "offsite.toml"
    path.touch(mode=0o600)
    path.write_text(text, encoding=encoding)
    return path


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_bucket_file_is_normalized(tmp_path: Path, encoding: str) -> None:
    file = read_bucket_file(write(tmp_path, FILE.replace("\n", "\r\n"), encoding))
    assert (file.url, file.prefix) == ("https://s3.example.com/backups/site-a", "site-a/")
    assert file.secret_access_key == "correct-horse"
    assert "correct-horse" not in repr(file)


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ("https://s3.example.com/", "", "endpoint in the bucket file must be a URL"),
        ("https://s3.example.com/", "https://s3.example.com/backups", "without a path"),
        ("https://", "https://key:correct-horse@", "endpoint in the bucket file"),
        ('"backups"', '"s3://backups"', "without s3://"),
        ("/site-a", "../site-b", "prefix in the bucket file"),
        ('"key"', '""', "access_key_id in the bucket file"),
        ('access_key_id = "key"\n', "", "missing required field `access_key_id`"),
        ("prefix", "prefx", "unknown field `prefx`"),
        ('"correct-horse "', "correct-horse", "line 5"),
    ],
)
def test_an_invalid_bucket_file_is_refused_without_showing_the_secret(
    tmp_path: Path, old: str, new: str, problem: str
) -> None:
    with pytest.raises(BucketError, match=problem) as caught:
        read_bucket_file(write(tmp_path, FILE.replace(old, new)))
    assert "correct-horse" not in str(caught.value)


def test_a_bucket_file_must_be_private(tmp_path: Path) -> None:
    path = write(tmp_path, FILE)
    path.chmod(0o644)
    with pytest.raises(BucketError, match="chmod 600"):
        read_bucket_file(path)


class _OneObject:
    def __init__(self) -> None:
        self.requests: list[tuple[str, int, int]] = []

    def get(self, key: str, version: str, start: int, end: int) -> bytes:
        assert 0 <= start < end <= len(OBJECT)
        self.requests.append((key, start, end))
        return OBJECT[start:end]


@given(st.lists(st.lists(st.tuples(st.integers(0, 1100), st.integers(0, 300)), max_size=8)))
def test_any_ranges_are_read_correctly(requests: list[list[tuple[int, int]]]) -> None:
    client: Any = _OneObject()
    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as executor:
        for name, value in {"GAP_BYTES_MAX": 8, "SEGMENT_BYTES": 100, "TAIL_BYTES": 70}.items():
            patch.setattr(downloads, name, value)
        patch.setattr(downloads, "_SEQUENTIAL_BYTES", 50)
        reader = downloads.Downloads(client, executor)
        version = Version("1", len(OBJECT), 0)
        for number, ranges in enumerate(requests):
            if number == 1:
                reader.prefetch_tails([("pack", version)])
            expected = [OBJECT[offset : offset + length] for offset, length in ranges]
            assert reader.read("pack", version, ranges, [("next", version)]) == expected


@pytest.mark.parametrize("length", [10, 60])
def test_consecutive_reads_download_each_segment_ahead_also_in_the_next_object(
    monkeypatch: pytest.MonkeyPatch, length: int
) -> None:
    monkeypatch.setattr(downloads, "SEGMENT_BYTES", 100)
    monkeypatch.setattr(downloads, "_SEQUENTIAL_BYTES", 50)
    client: Any = _OneObject()
    version = Version("1", len(OBJECT), 0)
    with ThreadPoolExecutor(1) as executor:
        reader = downloads.Downloads(client, executor)
        for offset in range(0, len(OBJECT), length):
            reader.read("first", version, [(offset, length)], [("second", version)])
    segments = [(key, start) for key, start, end in client.requests if end - start == 100]
    assert segments == [
        *(("first", start) for start in range(0, 1000, 100)),
        ("second", 0),
        ("second", 100),
    ]
    assert len(client.requests) - len(segments) < 50 / length


def test_neighbouring_ranges_share_a_request() -> None:
    far = downloads.GAP_BYTES_MAX + 31
    assert downloads.merge_ranges([(20, 10), (far, 9), (0, 10)], far + 5) == [
        (0, 30),
        (far, far + 5),
    ]
