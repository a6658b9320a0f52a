# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Repeats a call in a background process of the controller, for as long as the playbook runs.

Ansible runs nothing beside a task, and a task such as a firmware update can take hours.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ansible import constants as C
from ansible.utils.display import Display

POLL_SECONDS = 0.25
BEAT_TIMEOUT_SECONDS = 60
CONCURRENT_BEATS_MAX = 5
_STOP = 3


def playbook_pid() -> int:
    """Return the ID of the process that has forked this worker."""
    return (multiprocessing.parent_process() or multiprocessing.current_process()).pid


def start(name: str, interval: float, beat: Callable[[], bool]) -> None:
    """Call `beat` until it returns False, the playbook ends, or the playbook starts another heartbeat of that name."""
    marker, token, pid = Path(C.DEFAULT_LOCAL_TMP, f"heartbeat-{name}"), uuid.uuid4().hex, playbook_pid()
    staged = marker.with_name(token)
    staged.write_text(token)
    staged.replace(marker)

    def is_wanted() -> bool:
        return _is_running(pid) and marker.exists() and marker.read_text() == token

    _fork(lambda: _repeat(beat, interval, is_wanted))


def is_due(elapsed: float, interval: float, running: int) -> bool:
    """Halve the rate while a beat is unanswered, because further beats slow an overloaded host down.

    A longer pause could miss the time that a rival allows for a late renewal of the maintenance lock.
    """
    return running < CONCURRENT_BEATS_MAX and elapsed >= interval * (2 if running else 1)


def _fork(function: Callable[[], int]) -> int:
    """Run a function in a new session, and return the process ID. The child never returns into Ansible."""
    pid = os.fork()
    if pid == 0:
        status = 1
        try:
            os.setsid()
            status = function()
        finally:
            os._exit(status)
    return pid


def _repeat(beat: Callable[[], bool], interval: float, is_wanted: Callable[[], bool]) -> int:
    """Run each beat in its own process, so that a connection that hangs does not prevent the next beat."""
    _detach()
    deadlines: dict[int, float] = {}
    last_start = time.monotonic()
    try:
        while is_wanted():
            now = time.monotonic()
            if is_due(now - last_start, interval, len(deadlines)):
                deadlines[_fork(lambda: 0 if beat() else _STOP)] = now + BEAT_TIMEOUT_SECONDS
                last_start = now
            time.sleep(POLL_SECONDS)
            for pid, deadline in list(deadlines.items()):
                ended, status = os.waitpid(pid, os.WNOHANG)
                if ended:
                    del deadlines[pid]
                    if os.waitstatus_to_exitcode(status) == _STOP:
                        return 0
                elif now > deadline:
                    _kill(pid)
        return 0
    finally:
        for pid in deadlines:
            _kill(pid)


def _detach() -> None:
    """Give up the worker's signal handlers, pipes and result queue, on which other processes wait."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    Display()._final_q = None
    null = os.open(os.devnull, os.O_RDWR)
    # Closing a descriptor would let a new file take a number that an inherited object still uses.
    for descriptor in os.listdir("/dev/fd"):
        os.dup2(null, int(descriptor))


def _kill(group: int) -> None:
    with suppress(OSError):
        os.killpg(group, signal.SIGKILL)


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
        stat = Path(f"/proc/{pid}/stat")  # tells a killed process that its parent has not reaped yet
        return not stat.exists() or stat.read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
