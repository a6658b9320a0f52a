"""Keeps the copy of the node's name, which the settings use, equal to the name in the state."""

from __future__ import annotations

from pathlib import Path

import structlog

from blixard.config.node_name import name_file, read_node_name
from blixard.model.errors import BlixardError, Code
from blixard.security import keyfiles
from blixard.security.node_identity import NodeIdentity
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


class WrongNodeNameError(BlixardError):
    """The daemon has started under a wrong name, and must load its settings again."""


def record_node_name(data_dir: Path, state: ClusterState, identity: NodeIdentity) -> None:
    """Store the name that the state has for this member, if it has one yet. Blocking.

    :raises WrongNodeNameError: if `identity` has another name, and the right name is now stored.
    :raises BlixardError: if `identity` has another name, and a restart would not change that.
    """
    if (member := state.member_by_id(identity.number)) is None:
        return
    error_type = BlixardError
    if read_node_name(data_dir) != member.name:
        try:
            keyfiles.write(name_file(data_dir), f"{member.name}\n".encode())
            error_type = WrongNodeNameError
        except OSError as error:  # a node with a full disk must still start
            _log.warning("failed to store the node's name", error=str(error))
    if member.name != identity.name:
        raise error_type(
            Code.FAILED_PRECONDITION,
            f"the daemon has started as {identity.name}, but {data_dir} belongs to the node "
            f'{member.name}: set node.name = "{member.name}"',
        )
