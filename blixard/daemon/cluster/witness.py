"""Determines whether this daemon runs as a witness, and records a witness's version.

A witness is a Raft voter that runs no VMs and holds none of the cluster's keys (the CA key and the
key that encrypts secrets).
"""

from __future__ import annotations

from pathlib import Path

import structlog

from blixard import __version__
from blixard.config.settings import Settings
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.records import NodeRecord
from blixard.services.cluster.join import join_blocker
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

WITNESS_FILE = "witness"
"""An empty file in ``pki`` that marks a host that has joined as a witness."""


def joined_as_witness(data_dir: Path) -> bool:
    """Return whether the host has joined its cluster as a witness. Blocking."""
    return (data_dir / "pki" / WITNESS_FILE).exists()


def runs_as_witness(settings: Settings, state: ClusterState, *, has_joined: bool) -> bool:
    """Return whether to start without a hypervisor and without the cluster's keys. Blocking.

    The role is fixed when the host joins a cluster. Otherwise, an edit of ``node.witness`` could
    turn a host with running VMs into a witness, and leave those VMs unmanaged. The current value of
    the setting applies only before a join, while the host is alone in its own empty cluster.
    """
    data_dir, name = Path(settings.node.data_dir), settings.node.name
    is_undecided = not has_joined and not join_blocker(state, name)
    is_witness = settings.node.witness if is_undecided else joined_as_witness(data_dir)
    if is_witness != settings.node.witness:
        _log.warning(
            "ignoring node.witness, which takes effect only when the host joins a cluster",
            witness=is_witness,
        )
    return is_witness


def witness_description(name: str) -> NodeRecord:
    """Return the node record with which a witness reports its version and supported features."""
    return NodeRecord(name=name, version=__version__, level=FEATURE_LEVEL)
