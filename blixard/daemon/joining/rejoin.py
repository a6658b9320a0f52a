"""Implements ``blixardd --rejoin``, for a host that has lost its Raft log."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.config.settings import Settings
from blixard.daemon.cluster.rebuild import (
    former_cluster_id,
    has_log,
    read_certificate,
    require_stopped_daemon,
)
from blixard.daemon.joining import staging
from blixard.daemon.joining.joiner import Joiner
from blixard.model.errors import BlixardError, Code, invalid
from blixard.security import authority, enrolment
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.pki import NODE_FILE


async def rejoin(settings: Settings, addresses: Sequence[str], token: str) -> NodeIdentity:
    """Join the host's cluster again while the daemon is stopped.

    ``blixard cluster join`` needs a running daemon. That daemon would first be an empty cluster,
    which knows nothing of the networks and the security groups of the running guests.
    """
    data_dir = Path(settings.node.data_dir)
    if await in_thread(partial(staging.is_committed, data_dir)):  # by an interrupted run
        await in_thread(partial(require_stopped_daemon, settings))
    else:
        await _stage(settings, addresses, token)
        await in_thread(partial(staging.commit, data_dir))
    await in_thread(partial(staging.complete, data_dir))
    return identity_of(await in_thread(partial(read_certificate, data_dir, NODE_FILE)))


async def _stage(settings: Settings, addresses: Sequence[str], token: str) -> None:
    cluster_id = await in_thread(partial(_check_rejoin, settings, token))
    await Joiner(settings, old_cluster_id=cluster_id).stage(addresses, token)


def _check_rejoin(settings: Settings, token: str) -> str:
    """Return the ID of the host's cluster. A join deletes the log and the keys."""
    data_dir = Path(settings.node.data_dir)
    if settings.consensus.engine == "etcd" or has_log(data_dir):
        why = (
            "this host has a log: start the daemon, and run 'blixard cluster join'. If the Raft "
            f"log is damaged or outdated, move {data_dir / 'raft'} away instead"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, why)
    require_stopped_daemon(settings)
    ca = authority.Authority(
        certificate=read_certificate(data_dir, authority.CERTIFICATE), key=None
    )
    if not enrolment.parse(token).pins(ca.sha256):
        raise invalid("--token-file", "the token is not from this host's former cluster")
    return former_cluster_id(data_dir)
