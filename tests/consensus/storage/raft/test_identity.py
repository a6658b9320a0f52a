"""The identity file is human-readable and checksummed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from blixard.consensus.storage.raft.identity import (
    Identity,
    check_identity,
    read_identity,
    write_identity,
)
from blixard.model.errors import BlixardError
from tests.consensus.storage.raft.samples import flip

IDENTITY = Identity(cluster_id="0b7e", node_id=2**64 - 1, incarnation=3)


def test_identity_round_trips(tmp_path: Path) -> None:
    assert read_identity(tmp_path) is None
    write_identity(tmp_path, IDENTITY, 0xFEDC)
    assert read_identity(tmp_path) == (IDENTITY, 0xFEDC)
    check_identity(tmp_path, IDENTITY, IDENTITY)
    line = (tmp_path / "identity").read_text().splitlines()[0]
    assert json.loads(line)["identity"]["cluster_id"] == "0b7e"


def test_any_changed_byte_is_detected(tmp_path: Path) -> None:
    write_identity(tmp_path, IDENTITY, 1)
    path = tmp_path / "identity"
    intact = path.read_bytes()
    for position in range(len(intact)):
        flip(path, position)
        with pytest.raises(BlixardError, match="damaged"):
            read_identity(tmp_path)
        path.write_bytes(intact)
    for content in (b"", intact[:-1], intact + b"x", intact.splitlines(keepends=True)[0]):
        path.write_bytes(content)
        with pytest.raises(BlixardError, match="damaged"):
            read_identity(tmp_path)
