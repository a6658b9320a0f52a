"""Prints the warnings and the prompt of ``blixardd --recover``, ``--restore`` and ``--rebuild``."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from blixard.config.settings import Settings
from blixard.daemon.cluster.examination import examine
from blixard.daemon.cluster.force_new_cluster import (
    PreparedRecovery,
    finish_interrupted_recovery,
    prepare_from_backup,
    prepare_from_log,
)
from blixard.daemon.cluster.rebuild import examine_host, prepare_rebuild
from blixard.daemon.cluster.saved_keys import install_keys, read_saved_keys, saved_ca_warning
from blixard.daemon.cluster.witness import joined_as_witness
from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.scheduler.recovery.rebuild import RebuildPlan, plan_rebuild

_ONLY_VOTER = "{name} will become the only voter of cluster {cluster}.\n"
_OTHER_NODES = (
    "{others}Stop all surviving nodes now. Afterwards they join again under their old "
    "names and get their\nVMs back: see docs/operations/disaster-recovery.md."
)
_WARNING = (
    _ONLY_VOTER + "Its log ends with entry {index} of term {term}; the newest change is from "
    "{newest}.\nChanges that only other nodes have will be lost. Recover the node with the highest "
    "term and, among\nthose, the highest entry.\n" + _OTHER_NODES
)
_RESTORE_WARNING = (
    _ONLY_VOTER + "The newest change in the backup is from {newest}.\n"
    "The state will catch up with the VMs and volumes on surviving hosts and pools: see\n"
    "docs/operations/disaster-recovery.md. Most other later changes will be lost.\n"
    "If any node still has its log, 'blixardd --recover' on that node keeps them.\n"
    + _OTHER_NODES
    + "\nAll API tokens will be revoked, because the backup does not include later revocations.\n"
    "Backup schedules, off-site copies, pruning and cleanup will be paused until you run\n"
    "'blixard cluster recovery resume'."
)
_REHEARSAL_WARNING = (
    "{name} will become the only node of an isolated copy of cluster {cluster}.\nThe original "
    "cluster can keep running. The copy can never be used for production."
)


def run_recovery(
    settings: Settings,
    backup: Path | None,
    *,
    yes: bool,
    keys: Path | None = None,
    rehearsal: bool = False,
    rebuild: bool = False,
) -> int:
    """Prepare the recovery, ask for confirmation, apply it, and return the exit code."""
    if settings.consensus.engine == "etcd":
        _print_stderr(
            "blixardd: error: the log is stored in etcd: restore etcd with etcdctl snapshot restore"
        )
        return 1
    data_dir, now_ms = Path(settings.node.data_dir), time.time_ns() // 1_000_000
    if joined_as_witness(data_dir):
        _print_stderr(
            "blixardd: error: this host is a witness and has neither the CA key nor the key for "
            "secrets: run the recovery on another node, and let the witness join again"
        )
        return 1
    try:
        if finish_interrupted_recovery(data_dir):
            _print_stderr("completed an interrupted recovery: start the daemon")
            return 0
        if rebuild:
            host = examine_host(settings)
            recovery = prepare_rebuild(settings, host, now_ms)
            warning = _rebuild_warning(plan_rebuild(host))
        elif backup is None:
            recovery = prepare_from_log(settings, now_ms)
            warning = recovery_warning(recovery)
        else:
            recovery = prepare_from_backup(settings, backup, now_ms, rehearsal=rehearsal)
            warning = _restore_warning(recovery)
        saved_keys = None if keys is None else read_saved_keys(keys, recovery.state)
        _print_stderr(warning)
        if saved_keys is not None:
            _print_stderr(saved_ca_warning(saved_keys, recovery.state))
        if not yes and not _confirm():
            _print_stderr("nothing was changed")
            return 1
        if saved_keys is not None:
            install_keys(data_dir, saved_keys, now_ms)
        old_log = recovery.replace_log(now_ms)
    except (BlixardError, OSError) as error:
        _print_stderr(f"blixardd: error: {error}")
        return 1
    _print_stderr(
        "done: start the daemon" + (f". The old log is kept in {old_log}" if old_log else "")
    )
    return 0


def print_rebuild_plan(settings: Settings) -> int:
    """Print this host's plan as JSON, and return the exit code."""
    return _print_json(lambda: plan_rebuild(examine_host(settings)))


def print_examination(settings: Settings) -> int:
    """Print what has survived on this host as JSON, and return the exit code."""
    return _print_json(lambda: examine(settings))


def _print_json(read: Callable[[], Value]) -> int:
    try:
        plan = read()
    except (BlixardError, OSError) as error:
        _print_stderr(f"blixardd: error: {error}")
        return 1
    sys.stdout.write(f"{msgspec.json.format(msgspec.json.encode(plan)).decode()}\n")
    return 0


def recovery_warning(recovery: PreparedRecovery, template: str = _WARNING) -> str:
    """Return the warning that the operator reads before confirming."""
    dropped = ", ".join(recovery.dropped_members)
    newest = datetime.fromtimestamp(recovery.state.clock_ms / 1000, UTC)
    return template.format(
        name=recovery.node,
        cluster=recovery.identity.cluster_id,
        index=recovery.last_entry.index,
        term=recovery.last_entry.term,
        newest=newest.strftime("%Y-%m-%d %H:%M:%S UTC"),
        others=f"These nodes will no longer be members: {dropped}.\n" if dropped else "",
    )


def _restore_warning(recovery: PreparedRecovery) -> str:
    if recovery.state.is_rehearsal:
        return _REHEARSAL_WARNING.format(name=recovery.node, cluster=recovery.identity.cluster_id)
    return recovery_warning(recovery, _RESTORE_WARNING)


def _rebuild_warning(plan: RebuildPlan) -> str:
    sections = {
        "This host gives back:": plan.recovered,
        "This data has no description, and is kept without a record:": plan.unknown,
        "Stop these nodes now. They give back their VMs after 'blixardd --rejoin':": sorted(
            plan.members.keys() - {plan.node}
        ),
        "This is lost, unless you use a state backup or another node's log instead:": plan.losses,
    }
    lists = ("\n  ".join((title, *lines)) for title, lines in sections.items() if lines)
    return _ONLY_VOTER.format(name=plan.node, cluster=plan.cluster_id) + "\n".join(lists)


def _confirm() -> bool:
    if not sys.stdin.isatty():
        _print_stderr("cannot ask for confirmation without a terminal: use --yes")
        return False
    sys.stderr.write("Type yes to continue: ")
    sys.stderr.flush()
    return sys.stdin.readline().strip() == "yes"


def _print_stderr(text: str) -> None:
    sys.stderr.write(f"{text}\n")
