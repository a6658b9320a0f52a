"""Reading a bucket file, and cutting ranges out of few requests."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.backups.store_io import ranges as merging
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
        ("prefix", 'storage_class = "Glacier"\nprefix', "can be read at once"),
        ("prefix", 'proxy = "user:correct-horse@proxy:3128"\nprefix', "proxy in the bucket file"),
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
        for name, value in {"GAP_BYTES_MAX": 8, "FREE_GAP_BYTES": 2, "SPAN_BYTES_MAX": 100}.items():
            patch.setattr(merging, name, value)
        patch.setattr(downloads, "TAIL_BYTES", 70)
        reader = downloads.Downloads(client, executor)
        version = Version("1", len(OBJECT), 0)
        for number, ranges in enumerate(requests):
            if number == 1:
                reader.prefetch_tails([("pack", version)])
                reader.prefetch("pack", version, 200, 400)
            expected = [OBJECT[offset : offset + length] for offset, length in ranges]
            assert reader.read("pack", version, ranges) == expected


def test_prefetched_ranges_are_downloaded_once_and_the_oldest_is_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(downloads, "PREFETCH_BYTES_MAX", 200)
    client: Any = _OneObject()
    version = Version("1", len(OBJECT), 0)
    with ThreadPoolExecutor(1) as executor:
        reader = downloads.Downloads(client, executor)
        for offset in (0, 100, 200):
            reader.prefetch("pack", version, offset, 100)
            reader.read("pack", version, [(offset, 10)])
        for offset in (250, 150, 50):
            reader.read("pack", version, [(offset, 10)])
    assert [start for _, start, _ in client.requests] == [0, 100, 200, 50]


def test_neighbouring_ranges_share_a_request() -> None:
    far = merging.GAP_BYTES_MAX + 31
    assert merging.merge_ranges([(20, 10), (far, 9), (0, 10)], far + 5) == [(0, 30), (far, far + 5)]


@pytest.mark.parametrize(("length", "requests"), [(8 << 10, 64), (64 << 10, 2)])
def test_gaps_are_downloaded_only_between_dense_ranges(length: int, requests: int) -> None:
    ranges = [(offset, length) for offset in range(0, 8 << 20, 128 << 10)]
    assert len(merging.merge_ranges(ranges, 8 << 20)) == requests
