"""Implements ``blixardd --examine``, which reports what has survived in a host's data directory."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path

from msgspec.structs import replace

from blixard.config.settings import Settings
from blixard.consensus.storage.raft.identity import read_identity
from blixard.consensus.storage.raft.layout import LOG_LOST
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.cluster.rebuild import examine_host, has_log
from blixard.daemon.cluster.witness import joined_as_witness
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.scheduler.recovery.rebuild import RebuildPlan, plan_rebuild


class LogCondition(StrEnum):
    """Whether a host can still vote with its Raft log."""

    MISSING = "missing"
    INTACT = "intact"
    UNUSABLE = "unusable"  # damaged, or older than what the node has acknowledged


class LogReport(Value, frozen=True):
    """A host's Raft log. `term` and `index` are 0 while a running daemon holds the log's lock."""

    condition: LogCondition
    error: str = ""
    member_id: int = 0
    incarnation: int = 0
    term: int = 0
    index: int = 0


class HostReport(Value, frozen=True):
    """What a host has of its cluster.

    :param data: what the host gives back without its log. None if it has no certificates.
    """

    node: str
    data_dir: str
    is_witness: bool
    log: LogReport
    data: RebuildPlan | None


def examine(settings: Settings) -> HostReport:
    """Read the data directory, whether or not the daemon is running. Blocking."""
    data_dir, data = Path(settings.node.data_dir), None
    if (data_dir / "pki").exists():
        data = plan_rebuild(replace(examine_host(settings), has_log=False))
    return HostReport(
        node=settings.node.name,
        data_dir=str(data_dir),
        is_witness=joined_as_witness(data_dir),
        log=_examine_log(data_dir),
        data=data,
    )


def _examine_log(data_dir: Path) -> LogReport:
    if not has_log(data_dir):
        return LogReport(LogCondition.MISSING)
    directory, report = data_dir / "raft", LogReport(LogCondition.INTACT)
    if (directory / LOG_LOST).exists():
        return LogReport(LogCondition.UNUSABLE, "it lacks changes that the node has acknowledged")
    try:
        if (stored := read_identity(directory)) is not None:
            report = replace(report, member_id=stored[0].node_id, incarnation=stored[0].incarnation)
        store = RaftStore.open(directory)
    except BlixardError as error:
        # Only proven damage costs a log. A lock or a missing mount does not.
        condition = LogCondition.UNUSABLE if error.code is Code.INTERNAL else LogCondition.INTACT
        return replace(report, condition=condition, error=error.message)
    try:
        return replace(report, term=store.term(store.last_index()), index=store.last_index())
    finally:
        store.close()
