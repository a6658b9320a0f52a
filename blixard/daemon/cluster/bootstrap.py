"""Opens a node's Raft log, and bootstraps a single-node cluster on the first start."""

from __future__ import annotations

import secrets
import uuid
from pathlib import Path

import structlog

from blixard.consensus.core.messages import ConfState
from blixard.consensus.storage.durable import sync_directory_entries
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import (
    LOG_LOST,
    DirectoryState,
    state_of,
)
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.cluster.log_disk import place_log
from blixard.model.errors import BlixardError, Code

MEMBER_ID_MAX = 2**53 - 1
"""Largest member ID. IDs pass through JSON, where larger integers lose precision."""

_log = structlog.get_logger(__name__)


def open_log(data_dir: Path, log_dir: Path | None = None) -> RaftStore:
    """Open the log in a node's data directory, creating it on the first start. Blocking.

    :param log_dir: the directory on another disk for the log's segments.
    :raises BlixardError: if the log cannot be opened; FAILED_PRECONDITION if the node has a
        cluster's certificates but no log, or if its log has gone back in time.
    """
    directory = data_dir / "raft"
    if (directory / LOG_LOST).exists():
        raise BlixardError(Code.FAILED_PRECONDITION, _lost_log_message(directory))
    if state_of(directory) is DirectoryState.EMPTY:
        if (data_dir / "pki").exists():
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{data_dir} has a cluster's certificates but no Raft log: mount the disk "
                f"that holds {directory}. If the log is lost, do not put an older copy in its "
                "place, because a voter that forgets what it acknowledged can lose committed "
                'changes. See "A node has lost its Raft log" in '
                "docs/operations/recovery.md, which also covers the loss of all logs",
            )
        identity = new_identity()
        create_for_bootstrap(directory, identity, ConfState(voters=(identity.node_id,)), ())
        _log.info("bootstrapped a new cluster", cluster=identity.cluster_id)
    place_log(directory, log_dir)
    return RaftStore.open(directory)


def remember_lost_log(data_dir: Path, reason: str) -> None:
    """Make `open_log` refuse a log that lacks acknowledged entries. Blocking.

    The next leader does not know what this member has acknowledged, and would accept the log.
    """
    directory = data_dir / "raft"
    try:
        (directory / LOG_LOST).touch()  # An empty file also fits on a full disk.
        sync_directory_entries(directory)
    except (OSError, BlixardError) as error:
        _log.error("failed to record that the Raft log is outdated", error=str(error))
    _log.critical("the Raft log is outdated", reason=reason, remedy=_lost_log_message(directory))


def _lost_log_message(directory: Path) -> str:
    return (
        f"the Raft log in {directory} lacks changes that this node has acknowledged, so the host's "
        "disk was rolled back or replaced. Replace the member, which keeps its VMs: move "
        f"{directory} away, run 'blixard cluster token create --replace NODE' on another node with "
        "this node's name, and run 'blixardd --rejoin ADDRESS --token-file FILE' on this host"
    )


def new_identity() -> Identity:
    """Return a new member identity in a new cluster."""
    return Identity(
        cluster_id=str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        node_id=1 + secrets.randbelow(MEMBER_ID_MAX),
        incarnation=1,
    )
