"""The single-node engine's directory becomes the first log of a cluster of one.

``single-node-0.1`` was written by Blixard 0.1.0, whose files 0.2 writes alike: 26 entries, segments
of 400 bytes, snapshots after entries 16 and 24, and a restart in the middle. The state was a JSON
list of the entries' data.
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
from tests.consensus.storage.raft.power_loss import lay_out, quick_directory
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
    """What a state machine makes of the directory, snapshot first."""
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


def test_everything_is_there_under_its_old_index(old: Path) -> None:
    assert state_of(old) is DirectoryState.SINGLE_NODE
    upgrade_single_node(old, IDENTITY)
    assert state_of(old) is DirectoryState.MEMBER
    assert contents(old) == ENTRIES
    store = RaftStore.open(old)
    # As if the node had been elected in term 1: it cannot vote for another in it.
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


def test_a_second_time_nothing_happens(old: Path) -> None:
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


def test_the_old_engine_is_kept_away_afterwards(old: Path) -> None:
    """It would begin an empty state where it finds no log."""
    upgrade_single_node(old, IDENTITY)
    assert not list((old / "snapshots").iterdir())
    with pytest.raises(BlixardError, match=r"moved-to-entries\.log is not a log segment"):
        Log.open(old / "log")


def test_a_log_without_snapshots(tmp_path: Path) -> None:
    log = Log.open(tmp_path / "raft" / "log", segment_bytes=2000)
    payloads = [b"%d" % number * 100 for number in range(1500)]
    for start in range(0, 1500, 100):
        log.append(payloads[start : start + 100])
    log.close()
    upgrade_single_node(tmp_path / "raft", IDENTITY)
    assert contents(tmp_path / "raft") == payloads


def test_a_log_behind_its_snapshot(tmp_path: Path) -> None:
    root = tmp_path / "raft"
    log = Log.open(root / "log")
    log.append([b"entry 1", b"entry 2"])
    log.close()
    state = json.dumps([entry.decode() for entry in ENTRIES[:5]]).encode()
    write_snapshot(root, Snapshot(5, state))
    upgrade_single_node(root, IDENTITY)
    assert contents(root) == ENTRIES[:5]


def test_a_log_that_never_had_an_entry(tmp_path: Path) -> None:
    Log.open(tmp_path / "raft" / "log").close()
    upgrade_single_node(tmp_path / "raft", IDENTITY)
    assert contents(tmp_path / "raft") == []


def test_a_torn_end_is_repaired_on_the_way(old: Path) -> None:
    last = max((old / "log").iterdir())
    os.truncate(last, last.stat().st_size - 3)
    upgrade_single_node(old, IDENTITY)
    assert contents(old) == ENTRIES[:25]


def test_a_damaged_newest_snapshot_gives_way_to_the_one_before(old: Path) -> None:
    flip(max((old / "snapshots").iterdir()), 90)
    upgrade_single_node(old, IDENTITY)
    assert contents(old) == ENTRIES


def test_a_damaged_log_is_refused_and_left_alone(old: Path) -> None:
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
def test_without_space_it_can_be_tried_again(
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


def test_there_must_be_something_to_take_over(tmp_path: Path) -> None:
    with pytest.raises(BlixardError, match="nothing to take over") as caught:
        upgrade_single_node(tmp_path / "raft", IDENTITY)
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_a_new_member_is_not_made_over_an_old_log(old: Path) -> None:
    with pytest.raises(BlixardError, match="holds the log of the single-node engine"):
        create_for_join(old, IDENTITY)


def laid_down(root: Path) -> None:
    """Copy the recorded directory durably, by calls that a watched disk sees."""
    for path in sorted(WRITTEN.rglob("*.*")):
        target = root / path.relative_to(WRITTEN)
        make_directory(target.parent)
        fd = os.open(target, os.O_WRONLY | os.O_CREAT, FILE_MODE)
        write_all(fd, path.read_bytes())
        os.fsync(fd)
        os.close(fd)
        sync_directory(target.parent)


def after_power_losses(root: Path, *, every: int) -> list[str]:
    """What is wrong after a power loss at any step of an upgrade, and another attempt."""
    disk = Disk(root, lambda: 0)
    with disk.watch():
        laid_down(root)
        begun = len(disk.crash_points)
        upgrade_single_node(root, IDENTITY)
        RaftStore.open(root).close()
        end = disk.final()
    steps = " ".join(moment.step for moment in disk.crash_points[begun:])
    assert "unlink log/" in steps
    assert "rename identity.tmp identity" in steps
    wrong: list[str] = []
    rng = random.Random(1)
    with quick_directory() as directory:
        image_root = directory / "raft"
        for moment in [*disk.crash_points[begun:], end]:
            images = [*moment.every_image(every, rng), moment.image(rng), moment.image(rng)]
            for image in images:
                lay_out(image, image_root)
                try:
                    if state_of(image_root) is DirectoryState.SINGLE_NODE:
                        upgrade_single_node(image_root, IDENTITY)
                    if (found := contents(image_root)) != ENTRIES:
                        wrong.append(f"{moment.step}: {found}")
                except BlixardError as error:
                    wrong.append(f"{moment.step}: {error}")
    return wrong


@pytest.mark.parametrize("every", [12, pytest.param(150, marks=pytest.mark.slow)])
def test_power_lost_at_any_step(tmp_path: Path, every: int) -> None:
    assert after_power_losses(tmp_path / "raft", every=every) == []


def test_old_files_deleted_too_early_are_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check itself: an upgrade that deletes before the identity is published loses all."""
    monkeypatch.setattr(upgrade, "write_guard", upgrade.remove_old_files)
    assert after_power_losses(tmp_path / "raft", every=12)
