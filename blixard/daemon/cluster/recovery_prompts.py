"""Prints the warnings and confirmation prompt of ``blixardd --recover`` and ``--restore``."""

from __future__ import annotations

import sys
import time
from datetime import UTC, datetime
from pathlib import Path

from blixard.config.settings import Settings
from blixard.daemon.cluster.force_new_cluster import Fresh, finish, from_backup, from_log
from blixard.model.errors import BlixardError

_WARNING = """\
{name} is going to be the only voter of cluster {cluster}.
What it has ends with entry {index} of term {term}; the newest change is of {newest}.
Changes that only other nodes have are lost: recover the node with the highest term, and of these
the one with the highest entry.
{others}Nodes that are still there must be stopped now. They join anew, under their old names, and
find their VMs: docs/operations/disaster-recovery.md."""
_TOKENS = "\nAll API tokens will be revoked, because the backup does not include later revocations."


def begin_anew(settings: Settings, backup: Path | None, *, yes: bool) -> int:
    """Prepare the recovery, ask for confirmation, apply it, and return the exit code."""
    if settings.consensus.engine == "etcd":
        _say(
            "blixardd: error: the log is stored in etcd: restore etcd with etcdctl snapshot restore"
        )
        return 1
    data, now_ms = Path(settings.node.data_dir), time.time_ns() // 1_000_000
    try:
        if finish(data):
            _say("completed an interrupted recovery: start the daemon")
            return 0
        if backup is None:
            fresh = from_log(settings, now_ms)
        else:
            fresh = from_backup(settings, backup, now_ms)
        _say(warning(fresh) + ("" if backup is None else _TOKENS))
        if not yes and not _agreed():
            _say("nothing was changed")
            return 1
        kept = fresh.begin(now_ms)
    except (BlixardError, OSError) as error:
        _say(f"blixardd: error: {error}")
        return 1
    _say("done: start the daemon" + (f". The old log is kept in {kept}" if kept else ""))
    return 0


def warning(fresh: Fresh) -> str:
    """Return the warning that the operator reads before confirming."""
    lost = ", ".join(fresh.lost)
    newest = datetime.fromtimestamp(fresh.state.clock_ms / 1000, UTC)
    return _WARNING.format(
        name=fresh.node,
        cluster=fresh.identity.cluster_id,
        index=fresh.after.index,
        term=fresh.after.term,
        newest=newest.strftime("%Y-%m-%d %H:%M:%S UTC"),
        others=f"These nodes will no longer be members: {lost}.\n" if lost else "",
    )


def _agreed() -> bool:
    if not sys.stdin.isatty():
        _say("cannot ask for confirmation without a terminal: use --yes")
        return False
    sys.stderr.write("Type yes to continue: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip() == "yes"


def _say(text: str) -> None:
    sys.stderr.write(f"{text}\n")
