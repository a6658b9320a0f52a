"""Implements ``blixardd --rebuild`` and ``--rejoin``, for hosts that have lost their Raft logs."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from cryptography import x509
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.config.settings import Settings
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.daemon.cluster.force_new_cluster import PreparedRecovery, prepare_without_log
from blixard.daemon.joining import staging
from blixard.daemon.joining.joiner import Joiner
from blixard.hypervisor.host import description_files
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.descriptions import decode, local_name
from blixard.scheduler.recovery.rebuild import HostData, first_state, plan_rebuild
from blixard.security import authority, enrolment, secretbox
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.pki import NODE_FILE


def examine_host(settings: Settings) -> HostData:
    """Read what is left in the data directory. Changes nothing, and touches no pool. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the host has no certificate of a cluster.
    """
    data_dir = Path(settings.node.data_dir)
    layout, cluster_id = Layout(data_dir), _cluster_id(data_dir)
    load = partial(description_files.load, layout)
    return HostData(
        cluster_id=cluster_id,
        node=settings.node.name,
        has_log=_has_log(data_dir),
        has_keys=all(
            (data_dir / "pki" / name).exists() for name in (authority.KEY, secretbox.KEY_FILE)
        ),
        found=[
            replace(data, description=decode(load(local_name(data.ref, cluster_id))))
            for data in description_files.find_all(layout)
        ],
    )


def prepare_rebuild(settings: Settings, host: HostData, now_ms: int) -> PreparedRecovery:
    """Prepare a cluster with this host as its only member. Blocking.

    :raises BlixardError: FAILED_PRECONDITION with the reason and the remedy.
    """
    if obstacle := plan_rebuild(host).obstacle:
        raise BlixardError(Code.FAILED_PRECONDITION, obstacle)
    _require_stopped_daemon(settings)
    window_ms = settings.consensus.result_window_seconds * 1000
    state = first_state(host, result_window_ms=window_ms, now_ms=now_ms)
    return prepare_without_log(settings, "rebuild", state, now_ms)


async def rejoin(settings: Settings, addresses: Sequence[str], token: str) -> NodeIdentity:
    """Join the host's recovered cluster while the daemon is stopped.

    ``blixard cluster join`` needs a running daemon. That daemon would first be an empty cluster,
    which knows nothing of the networks and the security groups of the running guests.
    """
    data_dir = Path(settings.node.data_dir)
    cluster_id = await in_thread(partial(_check_rejoin, settings, token))
    identity = await Joiner(settings, old_cluster_id=cluster_id).stage(addresses, token)
    await in_thread(partial(staging.commit, data_dir))
    await in_thread(partial(staging.complete, data_dir))
    return identity


def _check_rejoin(settings: Settings, token: str) -> str:
    """Return the ID of the host's cluster. A join deletes the log and the keys."""
    data_dir = Path(settings.node.data_dir)
    if settings.consensus.engine == "etcd" or _has_log(data_dir):
        why = "this host has a log: start the daemon, and run 'blixard cluster join'"
        raise BlixardError(Code.FAILED_PRECONDITION, why)
    _require_stopped_daemon(settings)
    ca = authority.Authority(certificate=_certificate(data_dir, authority.CERTIFICATE), key=None)
    if not enrolment.parse(token).pins(ca.sha256):
        raise invalid("--token-file", "the token is not from this host's former cluster")
    return _cluster_id(data_dir)


def _has_log(data_dir: Path) -> bool:
    return state_of(data_dir / "raft") is not DirectoryState.EMPTY


def _cluster_id(data_dir: Path) -> str:
    return identity_of(_certificate(data_dir, NODE_FILE)).cluster_id


def _certificate(data_dir: Path, name: str) -> x509.Certificate:
    path = data_dir / "pki" / name
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())[0]
    except (OSError, ValueError) as error:
        why = f"cannot read {path}: run as root, and put the directory pki back if it was moved"
        raise BlixardError(Code.FAILED_PRECONDITION, why) from error


def _require_stopped_daemon(settings: Settings) -> None:
    """Look for the daemon's socket, because the daemon's lock was lost with the log."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(settings.transport.http.unix_socket)
        except (FileNotFoundError, ConnectionRefusedError):
            return
    raise BlixardError(Code.FAILED_PRECONDITION, "the daemon is running: stop it first")
