"""Instruments daemons to record actions that their replies do not reveal."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

from tests.support.programs.daemon import AFTER_IMPORTS

# While the file PATH.hold exists, step N of receiving a snapshot waits for the file PATH.N.
_COUNTED = """\
import json, os, time
from blixard.consensus.raft.inbound_snapshots import _Transfer
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotReceiver
from blixard.hypervisor.fake.agent import FakeAgents
_run, _write = FakeAgents.run_in_guest, FakeAgents.write_to_guest
def _note(what):
    with open({path!r}, "a") as runs:
        runs.write(json.dumps(what) + "\\n")
def _run_noted(self, uuid, command):
    _note(command.argv[0])
    return _run(self, uuid, command)
def _write_noted(self, uuid, path, mode, body):
    _note(path)
    return _write(self, uuid, path, mode, body)
FakeAgents.run_in_guest, FakeAgents.write_to_guest = _run_noted, _write_noted
_take, _finish, _steps = SnapshotReceiver.write, SnapshotReceiver.finish, []
def _step():
    _note("snapshot")
    _steps.append(1)
    while os.path.exists({path!r} + ".hold") and not os.path.exists(f"{path}.{{len(_steps)}}"):
        time.sleep(0.01)
def _take_held(self, offset, piece):
    _step()
    return _take(self, offset, piece)
def _finish_held(self):
    _step()
    return _finish(self)
SnapshotReceiver.write, SnapshotReceiver.finish = _take_held, _finish_held
_begin, _close = _Transfer.__init__, _Transfer.close
def _begin_noted(self, *given):
    _begin(self, *given)
    _note("sender")
async def _close_noted(self):
    if not self._closed:
        _note("sender gone")
    await _close(self)
_Transfer.__init__, _Transfer.close = _begin_noted, _close_noted
"""


class Counters:
    """Counts guest programs and copied files by path, and snapshot steps as ``snapshot``.

    :param root: the directory for the record file.
    """

    def __init__(self, root: Path) -> None:
        self._path = root / "runs"
        self.prelude = AFTER_IMPORTS + _COUNTED.format(path=str(self._path))
        """The startup code for the daemons to instrument."""

    def runs(self) -> Counter[str]:
        """Return how often each action has started."""
        lines = self._path.read_text().splitlines() if self._path.exists() else []
        return Counter(map(json.loads, lines))

    async def reached(self, what: str, count: int) -> bool:
        """Return whether an action has started at least `count` times."""
        return self.runs()[what] >= count

    async def has_no_sender(self) -> bool:
        """Return whether the receiver has closed every snapshot transfer that it opened."""
        runs = self.runs()
        return runs["sender"] == runs["sender gone"]

    def hold(self) -> None:
        """Make each step of receiving a snapshot wait until it is released."""
        self._path.with_suffix(".hold").touch()

    def release(self, step: int = 0) -> None:
        """Release one step, numbered from 1, or all steps if `step` is 0."""
        if step:
            self._path.with_suffix(f".{step}").touch()
        else:
            self._path.with_suffix(".hold").unlink()
