"""Opens a node's Raft log, and bootstraps a single-node cluster on the first start."""

from __future__ import annotations

import secrets
import uuid
from pathlib import Path

import structlog

from blixard.consensus.core.messages import ConfState
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import (
    OLD_LOG,
    OLD_SNAPSHOTS,
    DirectoryState,
    remove_guard,
    state_of,
)
from blixard.consensus.storage.raft.store import RaftStore
from blixard.consensus.storage.raft.upgrade import upgrade_single_node
from blixard.consensus.storage.snapshot import newest_snapshot
from blixard.daemon.cluster.log_disk import place_log
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.state import codec

MEMBER_ID_MAX = 2**53 - 1
"""Largest member ID. IDs pass through JSON, where larger integers lose precision."""

_log = structlog.get_logger(__name__)


def open_log(data_dir: Path, log_dir: Path | None = None) -> RaftStore:
    """Open the log in a node's data directory, creating it on the first start. Blocking.

    :param log_dir: the directory on another disk for the log's segments.
    :raises BlixardError: if the log cannot be opened; FAILED_PRECONDITION if the node has a
        cluster's certificates but no log.
    """
    directory = data_dir / "raft"
    match state_of(directory):
        case DirectoryState.SINGLE_NODE:
            upgrade_single_node(directory, new_identity(_read_cluster_id(directory)))
        case DirectoryState.EMPTY:
            if (data_dir / "pki").exists():
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"{data_dir} has a cluster's certificates but no Raft log: mount the disk "
                    f"that holds {directory}. If the log is lost, do not put an older copy in its "
                    "place, because a voter that forgets what it acknowledged can lose committed "
                    'changes. See "A node has lost its Raft log" in '
                    "docs/operations/disaster-recovery.md, which also covers the loss of all logs",
                )
            identity = new_identity()
            create_for_bootstrap(directory, identity, ConfState(voters=(identity.node_id,)), ())
            _log.info("bootstrapped a new cluster", cluster=identity.cluster_id)
    place_log(directory, log_dir)
    return RaftStore.open(directory)


def new_identity(cluster_id: str = "") -> Identity:
    """Return a new member identity, by default in a new cluster."""
    return Identity(
        cluster_id=cluster_id or str(uuid.UUID(bytes=secrets.token_bytes(16), version=4)),
        node_id=1 + secrets.randbelow(MEMBER_ID_MAX),
        incarnation=1,
    )


def _read_cluster_id(directory: Path) -> str:
    """Read the cluster ID from a log that an older, single-node version wrote.

    Returns '' if the log contains no cluster ID.
    """
    lock = DirectoryLock.acquire(directory)
    try:
        remove_guard(directory)
        newest = newest_snapshot(directory / OLD_SNAPSHOTS)
        if newest is not None:
            return codec.decode(newest.data).cluster_id
        log = Log.open(directory / OLD_LOG)
        try:
            commands = (c.decode(record.payload).body for record in log.entries(0))
            cluster_ids = (body.cluster_id for body in commands if isinstance(body, c.Initialise))
            return next(cluster_ids, "")
        finally:
            log.close()
    finally:
        lock.release()
