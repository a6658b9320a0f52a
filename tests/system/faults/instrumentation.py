"""What daemons do that their answers do not prove: written down by a fault planted in them."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

from tests.support.programs.daemon import AFTER_IMPORTS

# While there is a file PATH.hold, the N-th step of taking in a snapshot waits for PATH.N.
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


class Tally:
    """Counts the programs that guests run, by path, the files that they are given, and the steps of
    taking in a snapshot, as ``snapshot``.

    :param root: a directory for it.
    """

    def __init__(self, root: Path) -> None:
        self._path = root / "runs"
        self.prelude = AFTER_IMPORTS + _COUNTED.format(path=str(self._path))
        """For the daemons that are to be watched."""

    def runs(self) -> Counter[str]:
        """How often each of them was begun."""
        lines = self._path.read_text().splitlines() if self._path.exists() else []
        return Counter(map(json.loads, lines))

    async def reached(self, what: str, count: int) -> bool:
        """Whether it was begun so often."""
        return self.runs()[what] >= count

    async def cut_off(self) -> bool:
        """Whether nobody sends a snapshot any more, as the one who takes it in sees it."""
        runs = self.runs()
        return runs["sender"] == runs["sender gone"]

    def hold(self) -> None:
        """Have each step of taking in a snapshot wait until it is released."""
        self._path.with_suffix(".hold").touch()

    def release(self, step: int = 0) -> None:
        """Let one step go on, by its number from 1; 0: all."""
        if step:
            self._path.with_suffix(f".{step}").touch()
        else:
            self._path.with_suffix(".hold").unlink()
