"""Upgrading the single-node engine's directory to the log of a single-node cluster.

``single-node-0.1`` was written by Blixard 0.1.0, which has the same format as 0.2. It has 26
entries, segments of 400 bytes, snapshots after entries 16 and 24, and a restart in the middle. The
state is a JSON list of the entries' data.
"""

from __future__ import annotations

import errno
import json
import os
import random
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.consensus.core.messages import (
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    decode_conf_change,
)
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.storage.durable import make_directory
from blixard.consensus.storage.files import FILE_MODE, write_all
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.raft import upgrade
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.store import RaftStore
from blixard.consensus.storage.raft.upgrade import upgrade_single_node
from blixard.consensus.storage.snapshot import Snapshot
from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code
from tests.consensus.storage.raft.power_loss import memory_directory, write_disk_image
from tests.consensus.storage.raft.samples import failing, flip
from tests.support.raft.legacy_log import write_snapshot
from tests.support.storage.power_loss import Disk

WRITTEN = Path(__file__).with_name("single-node-0.1")
ENTRIES = [b"entry %d" % number for number in range(1, 27)]
IDENTITY = Identity(cluster_id="0b7e", node_id=17, incarnation=1)
ADDED = ConfChangeSingle(ConfChangeOp.ADD_VOTER, 17)


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """A copy of the recorded directory."""
    shutil.copytree(WRITTEN, tmp_path / "raft")
    return tmp_path / "raft"


def contents(root: Path) -> list[bytes]:
    """Return the commands that a state machine recovers from the snapshot and the log."""
    store = RaftStore.open(root, expected=IDENTITY)
    try:
        found: list[bytes] = []
        applied = 0
        if store.newest_snapshot is not None:
            found = [
                text.encode() for text in json.loads(b"".join(store.newest_snapshot.read_data()))
            ]
            applied = store.newest_snapshot.meta.index
            assert len(found) == applied
        state, conf_state = store.initial_state()
        assert conf_state == ConfState(voters=(17,))
        assert state.commit == store.last_index()
        rest = list(store.entries(applied + 1, state.commit + 1, NO_LIMIT))
        if not applied:
            added = rest.pop()
            assert added.kind is EntryKind.CONF_CHANGE_V2
            assert decode_conf_change(added.data).changes == (ADDED,)
        assert [(entry.term, entry.kind) for entry in rest] == [(1, EntryKind.NORMAL)] * len(rest)
        return found + [entry.data for entry in rest]
    finally:
        store.close()


def test_upgrade_keeps_every_entry_at_its_index(old: Path) -> None:
    assert state_of(old) is DirectoryState.SINGLE_NODE
    upgrade_single_node(old, IDENTITY)
    assert state_of(old) is DirectoryState.MEMBER
    assert contents(old) == ENTRIES
    store = RaftStore.open(old)
    # The node counts as elected in term 1, so it cannot vote for another node in that term.
    assert store.initial_state()[0] == HardState(1, 17, 26)
    assert (store.first_index(), store.term(24)) == (25, 1)
    store.save(HardState(2, 17, 26), [Entry(2, 27, data=b"new")], must_sync=True)
    store.close()
    assert contents_after(old) == [*ENTRIES[24:], b"new"]


def contents_after(root: Path) -> list[bytes]:
    store = RaftStore.open(root)
    try:
        found = store.entries(store.first_index(), store.last_index() + 1, NO_LIMIT)
        return [entry.data for entry in found]
    finally:
        store.close()


def test_upgrade_is_idempotent(old: Path) -> None:
    upgrade_single_node(old, IDENTITY)
    before = {path: path.read_bytes() for path in old.rglob("*") if path.is_file()}
    upgrade_single_node(old, IDENTITY)
    assert {path: path.read_bytes() for path in old.rglob("*") if path.is_file()} == {
        **before,
        old / "lock": (old / "lock").read_bytes(),
    }
    with pytest.raises(BlixardError, match="belongs to node_id 17") as caught:
        upgrade_single_node(old, replace(IDENTITY, node_id=2))
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_old_engine_cannot_open_an_upgraded_directory(old: Path) -> None:
    """The old engine would start with an empty state if it found no log."""
    upgrade_single_node(old, IDENTITY)
    assert not list((old / "snapshots").iterdir())
    with pytest.raises(BlixardError, match=r"moved-to-entries\.log is not a log segment"):
        Log.open(old / "log")


def test_upgrade_of_a_log_without_snapshots(tmp_path: Path) -> None:
    log = Log.open(tmp_path / "raft" / "log", segment_bytes=2000)
    payloads = [b"%d" % number * 100 for number in range(1500)]
    for start in range(0, 1500, 100):
        log.append(payloads[start : start + 100])
    log.close()
    upgrade_single_node(tmp_path / "raft", IDENTITY)
    assert contents(tmp_path / "raft") == payloads


def test_upgrade_of_a_log_that_is_behind_its_snapshot(tmp_path: Path) -> None:
    root = tmp_path / "raft"
    log = Log.open(root / "log")
    log.append([b"entry 1", b"entry 2"])
    log.close()
    state = json.dumps([entry.decode() for entry in ENTRIES[:5]]).encode()
    write_snapshot(root, Snapshot(5, state))
    upgrade_single_node(root, IDENTITY)
    assert contents(root) == ENTRIES[:5]


def test_upgrade_of_an_empty_log(tmp_path: Path) -> None:
    Log.open(tmp_path / "raft" / "log").close()
    upgrade_single_node(tmp_path / "raft", IDENTITY)
    assert contents(tmp_path / "raft") == []


def test_upgrade_repairs_a_torn_write(old: Path) -> None:
    last = max((old / "log").iterdir())
    os.truncate(last, last.stat().st_size - 3)
    upgrade_single_node(old, IDENTITY)
    assert contents(old) == ENTRIES[:25]


def test_damaged_newest_snapshot_falls_back_to_the_previous_snapshot(old: Path) -> None:
    flip(max((old / "snapshots").iterdir()), 90)
    upgrade_single_node(old, IDENTITY)
    assert contents(old) == ENTRIES


def test_damaged_log_is_rejected_and_left_unchanged(old: Path) -> None:
    flip(min((old / "log").iterdir()), 70)
    before = {path: path.read_bytes() for path in old.rglob("*.*")}
    with pytest.raises(BlixardError, match="the log is damaged") as caught:
        upgrade_single_node(old, IDENTITY)
    assert caught.value.code is Code.INTERNAL
    assert {path: path.read_bytes() for path in before} == before


def test_entries_that_no_snapshot_covers_are_refused(old: Path) -> None:
    for path in (old / "snapshots").iterdir():
        path.unlink()
    with pytest.raises(BlixardError, match="no readable snapshot covers the entries 1 to 10"):
        upgrade_single_node(old, IDENTITY)


@pytest.mark.parametrize("step", ["write", "fdatasync", "fsync", "replace"])
@pytest.mark.parametrize("number", [1, 2, 3, 4])
def test_upgrade_can_be_retried_after_a_full_disk(
    old: Path, monkeypatch: pytest.MonkeyPatch, step: str, number: int
) -> None:
    calls = iter(range(1, 99))
    with monkeypatch.context() as planted:
        failed = failing(planted, step, errno.ENOSPC, where=lambda *_: next(calls) == number)
        try:
            upgrade_single_node(old, IDENTITY)
        except BlixardError as error:
            assert error.code in (Code.UNAVAILABLE, Code.FAILED_PRECONDITION)
        assert failed or step == "fdatasync"
    upgrade_single_node(old, IDENTITY)
    assert contents(old) == ENTRIES


def test_upgrade_fails_without_an_old_log(tmp_path: Path) -> None:
    with pytest.raises(BlixardError, match="nothing to upgrade") as caught:
        upgrade_single_node(tmp_path / "raft", IDENTITY)
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_a_new_member_is_not_made_over_an_old_log(old: Path) -> None:
    with pytest.raises(BlixardError, match="contains the log of the single-node engine"):
        create_for_join(old, IDENTITY)


def copy_durably(root: Path) -> None:
    """Copy the recorded directory with system calls that a recorded disk observes."""
    for path in sorted(WRITTEN.rglob("*.*")):
        target = root / path.relative_to(WRITTEN)
        make_directory(target.parent)
        fd = os.open(target, os.O_WRONLY | os.O_CREAT, FILE_MODE)
        write_all(fd, path.read_bytes())
        os.fsync(fd)
        os.close(fd)
        sync_directory(target.parent)


def after_power_losses(root: Path, *, every: int) -> list[str]:
    """Return the violations after a power loss at each step of an upgrade and a second attempt."""
    disk = Disk(root, lambda: 0)
    with disk.watch():
        copy_durably(root)
        begun = len(disk.crash_points)
        upgrade_single_node(root, IDENTITY)
        RaftStore.open(root).close()
        end = disk.final()
    steps = " ".join(crash_point.step for crash_point in disk.crash_points[begun:])
    assert "unlink log/" in steps
    assert "rename identity.tmp identity" in steps
    wrong: list[str] = []
    rng = random.Random(1)
    with memory_directory() as directory:
        image_root = directory / "raft"
        for crash_point in [*disk.crash_points[begun:], end]:
            images = [
                *crash_point.every_image(every, rng),
                crash_point.image(rng),
                crash_point.image(rng),
            ]
            for image in images:
                write_disk_image(image, image_root)
                try:
                    if state_of(image_root) is DirectoryState.SINGLE_NODE:
                        upgrade_single_node(image_root, IDENTITY)
                    if (found := contents(image_root)) != ENTRIES:
                        wrong.append(f"{crash_point.step}: {found}")
                except BlixardError as error:
                    wrong.append(f"{crash_point.step}: {error}")
    return wrong


@pytest.mark.parametrize("every", [12, pytest.param(150, marks=pytest.mark.slow)])
def test_upgrade_survives_a_power_loss_at_any_step(tmp_path: Path, every: int) -> None:
    assert after_power_losses(tmp_path / "raft", every=every) == []


def test_old_files_deleted_too_early_are_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check must detect an upgrade that deletes old files before it publishes the identity."""
    monkeypatch.setattr(upgrade, "write_guard", upgrade.remove_old_files)
    assert after_power_losses(tmp_path / "raft", every=12)
