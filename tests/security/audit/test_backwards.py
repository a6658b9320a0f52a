"""Reading an audit chain from its end."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.security.audit import backwards
from blixard.security.audit.backwards import read_backwards
from blixard.security.audit.chain import BrokenChain
from blixard.security.audit.files import chain_paths, read
from tests.security.audit.test_files import directory

__all__ = ["directory"]


@pytest.mark.parametrize("block_bytes", [1, 100, 4096])
@pytest.mark.parametrize("unfinished", [b"", b"half a line" * 20])
def test_records_come_in_reverse_order_without_an_unfinished_line(
    directory: Path, monkeypatch: pytest.MonkeyPatch, block_bytes: int, unfinished: bytes
) -> None:
    monkeypatch.setattr(backwards, "BLOCK_BYTES", block_bytes)
    with chain_paths(directory, "c")[-1].open("ab") as file:
        file.write(unfinished)
    assert list(read_backwards(directory, "c")) == list(read(directory, "c"))[::-1]


def test_a_removed_line_is_detected(directory: Path) -> None:
    path = chain_paths(directory, "c")[1]
    path.write_bytes(path.read_bytes().partition(b"\n")[2])
    with pytest.raises(BrokenChain, match="does not contain that record's hash"):
        list(read_backwards(directory, "c"))
