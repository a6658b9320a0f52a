"""Implements the blixard-guard command. See `blixard.guard`.

An armed VM is a VM that may fail over automatically. A node may run armed VMs only while it holds a
lease, which it renews with a quorum. The guard is the service that freezes the armed VMs when
that lease expires. The guard also feeds the host's watchdog.

The guard does not read the settings file, and gets its settings from blixardd instead. Otherwise a
mistake in that file would keep the guard from restarting, and the watchdog would reset the host.
"""

from __future__ import annotations

import argparse
import ctypes
import fcntl
import logging
import os
import signal
import sys
import threading
import time
from pathlib import Path

from blixard.daemon.host import facts as host
from blixard.daemon.host.systemd import READY, SystemdDescriptorStore, notify
from blixard.guard.decision import lease_holds
from blixard.guard.files import GuardFiles, boottime
from blixard.guard.processes import QemuProcesses
from blixard.guard.service import CHECK_SECONDS, Guard
from blixard.guard.watchdog import WatchdogDevice

_log = logging.getLogger(__name__)

STOP_SECONDS = 10.0
"""How long a stopping guard waits for blixardd to disarm the VMs, or for killed VMs to exit."""

SHUTDOWN_CHECK_SECONDS = 2.0
"""How often the guard asks systemd whether the host is shutting down, while guests are frozen."""

_STOP_SIGNALS = {signal.SIGTERM, signal.SIGINT}
_MCL_CURRENT = 1
_MCL_ONFAULT = 4


class _JournalFormatter(logging.Formatter):
    """Prefixes each line with its syslog priority. See sd-daemon(3)."""

    def format(self, record: logging.LogRecord) -> str:
        return f"<{4 if record.levelno >= logging.WARNING else 6}>{super().format(record)}"


class _ShutdownWatch(threading.Thread):
    """Notices a shutdown of the host while guests are frozen.

    systemd stops the guard only after the guests, and blixardd may be down, so the guard has to
    ask. That happens in a thread, because a slow answer must not keep the watchdog from being fed.
    """

    def __init__(self, guard: Guard) -> None:
        super().__init__(daemon=True)
        self._guard = guard
        self.is_shutting_down = False

    def run(self) -> None:
        while True:
            self.is_shutting_down = bool(self._guard.status.frozen) and host.is_shutting_down()
            time.sleep(SHUTDOWN_CHECK_SECONDS)


def build_parser() -> argparse.ArgumentParser:
    """Return the parser for the guard's options."""
    parser = argparse.ArgumentParser(
        prog="blixard-guard",
        description=(
            "Freeze this host's highly available guests when the node's lease expires, and let the "
            "watchdog reset the host if that fails."
        ),
    )
    parser.add_argument(
        "--run-dir",
        type=Path,
        default=Path("/run/blixard"),
        help="the node.run_dir of blixardd (default: %(default)s)",
    )
    return parser


def main() -> None:
    """Run until SIGTERM or SIGINT."""
    run_dir = build_parser().parse_args().run_dir
    signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
    _configure_logging()
    _lock_directory(run_dir / "guard")
    guard = Guard(
        GuardFiles(run_dir, host.boot_id()),
        QemuProcesses(),
        WatchdogDevice(SystemdDescriptorStore("watchdog")),
        boottime,
    )
    guard.check()
    _lock_memory()
    shutdown_watch = _ShutdownWatch(guard)
    shutdown_watch.start()
    notify(READY)
    while signal.sigtimedwait(_STOP_SIGNALS, CHECK_SECONDS) is None:
        guard.check()
        if shutdown_watch.is_shutting_down:
            guard.kill_frozen_guests()
    notify("STOPPING=1")
    if _prepare_exit(guard):
        guard.release_watchdog()
    elif guard.status.device:
        _log.warning(
            "exiting with armed guests: unless the guard starts again within %d s, the watchdog "
            "resets the host",
            guard.status.timeout_seconds,
        )


def _prepare_exit(guard: Guard) -> bool:
    """Try to get all armed VMs disarmed or stopped, and return whether that succeeded.

    systemd sends the same signal for a stop and for a restart, so the guard must assume that it
    will not be restarted.
    """
    guard.request_disarm()
    guard.check()
    is_shutdown = not _is_idle(guard) and host.is_shutting_down()
    limit = boottime() + STOP_SECONDS
    while True:
        guard.check()
        # During a host shutdown blixardd does not disarm the VMs, so kill those that still run.
        # They have already had their time to shut down cleanly.
        if _is_idle(guard) or (is_shutdown and guard.kill_guests()):
            return True
        can_disarm = lease_holds(guard.instructions, boottime())
        if boottime() >= limit or not (can_disarm or is_shutdown):
            return False
        time.sleep(CHECK_SECONDS)


def _is_idle(guard: Guard) -> bool:
    return not (guard.instructions.guarded or guard.status.alive)


def _configure_logging() -> None:
    handler = logging.StreamHandler()
    if "JOURNAL_STREAM" in os.environ:
        handler.setFormatter(_JournalFormatter())
        # Drop log lines if journald hangs. A guard that waited for journald would stop feeding the
        # watchdog, which would then reset the host.
        os.set_blocking(sys.stderr.fileno(), False)
        logging.raiseExceptions = False
    logging.basicConfig(level=logging.INFO, format="%(message)s", handlers=[handler])


def _lock_memory() -> None:
    """Keep the guard's code in memory, so that feeding the watchdog never waits for a disk.

    Later allocations are not locked, because they would fail at RLIMIT_MEMLOCK. The unit's
    MemorySwapMax= keeps those in memory.
    """
    if ctypes.CDLL(None, use_errno=True).mlockall(_MCL_CURRENT | _MCL_ONFAULT):
        _log.warning("cannot lock the guard's memory: %s", os.strerror(ctypes.get_errno()))


def _lock_directory(directory: Path) -> None:
    """Exit if another guard uses the directory. The lock is held until this process exits."""
    try:
        directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"blixard-guard: another guard is already using {directory}")
    except OSError as error:
        sys.exit(f"blixard-guard: cannot use {directory}: {error.strerror}")


if __name__ == "__main__":
    main()
