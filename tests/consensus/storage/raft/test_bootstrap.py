"""The initial contents of a new member's data directory."""

from __future__ import annotations

import errno
import itertools
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.consensus.core.messages import ConfState, HardState, SnapshotMeta
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap, create_for_join
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.errors import BlixardError, Code
from tests.consensus.storage.raft.model import IDENTITY, VOTERS
from tests.consensus.storage.raft.samples import failing


def test_bootstrap_log_continues_after_a_snapshot_of_the_first_entry(tmp_path: Path) -> None:
    create_for_bootstrap(tmp_path / "raft", IDENTITY, VOTERS, [b"empty ", b"state"])
    store = RaftStore.open(tmp_path / "raft", expected=IDENTITY)
    assert store.initial_state() == (HardState(1, 0, 1), VOTERS)
    assert (store.first_index(), store.last_index(), store.term(1)) == (2, 1, 1)
    assert store.newest_snapshot is not None
    assert store.snapshot().meta == store.newest_snapshot.meta == SnapshotMeta(1, 1, VOTERS)
    assert b"".join(store.newest_snapshot.read_data()) == b"empty state"
    store.close()


def test_joining_member_starts_empty(tmp_path: Path) -> None:
    create_for_join(tmp_path / "raft", IDENTITY)
    store = RaftStore.open(tmp_path / "raft", expected=IDENTITY)
    assert store.initial_state() == (HardState(), ConfState())
    assert (store.first_index(), store.last_index(), store.newest_snapshot) == (1, 0, None)
    store.close()


def test_bootstrap_requires_the_node_to_be_a_voter(tmp_path: Path) -> None:
    others = ConfState(voters=(2, 3), learners=(1,))
    with pytest.raises(BlixardError, match=r"\[2, 3\] must include node 1") as caught:
        create_for_bootstrap(tmp_path / "raft", IDENTITY, others, [b"state"])
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "conf_state")
    assert not (tmp_path / "raft").exists()


@pytest.mark.parametrize("number", [1, 2, 3])
def test_bootstrap_can_be_retried_after_running_out_of_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """The rename of the snapshot, the log or the identity file fails."""
    calls = iter(range(1, 9))
    with monkeypatch.context() as planted:
        failing(planted, "replace", errno.ENOSPC, where=lambda *_: next(calls) == number)
        with pytest.raises(BlixardError) as caught:
            create_for_bootstrap(tmp_path / "raft", IDENTITY, VOTERS, [b"state"])
        assert caught.value.code is Code.UNAVAILABLE
    create_for_bootstrap(tmp_path / "raft", IDENTITY, VOTERS, [b"state"])
    RaftStore.open(tmp_path / "raft", expected=IDENTITY).close()


@pytest.mark.parametrize("make", [create_for_bootstrap, create_for_join])
def test_failed_sync_during_creation_is_fatal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, make: Callable[..., None]
) -> None:
    """Each sync of a file or directory is made to fail in turn."""
    more = (VOTERS, (b"state",)) if make is create_for_bootstrap else ()
    for number in itertools.count(1):
        calls = iter(range(1, 99))
        directory = tmp_path / str(number) / "raft"
        with monkeypatch.context() as planted:
            failed = failing(
                planted,
                "fsync",
                errno.EIO,
                where=lambda *_, at=calls, number=number: next(at) == number,
            )
            try:
                make(directory, IDENTITY, *more)
            except StorageError:
                continue
            assert not failed
            break
    assert number > 8
