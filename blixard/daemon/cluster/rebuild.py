"""Implements ``blixardd --rebuild``, for hosts that have lost their Raft logs."""

from __future__ import annotations

import socket
from functools import partial
from pathlib import Path

from cryptography import x509
from msgspec.structs import replace

from blixard.config.settings import Settings
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.daemon.cluster.force_new_cluster import PreparedRecovery, prepare_without_log
from blixard.daemon.data_directory import pki_directory
from blixard.hypervisor.host import description_files
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.descriptions import decode, local_name
from blixard.scheduler.recovery.rebuild import HostData, first_state, plan_rebuild
from blixard.security import authority, secretbox
from blixard.security.node_identity import identity_of
from blixard.security.pki import NODE_FILE


def examine_host(settings: Settings) -> HostData:
    """Read what is left in the data directory. Changes nothing, and touches no pool. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the host has no certificate of a cluster.
    """
    data_dir = Path(settings.node.data_dir)
    layout, cluster_id = Layout(data_dir), former_cluster_id(data_dir)
    load = partial(description_files.load, layout)
    return HostData(
        cluster_id=cluster_id,
        node=settings.node.name,
        has_log=has_log(data_dir),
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
    require_stopped_daemon(settings)
    window_ms = settings.consensus.result_window_seconds * 1000
    state = first_state(host, result_window_ms=window_ms, now_ms=now_ms)
    return prepare_without_log(settings, "rebuild", state, now_ms)


def has_log(data_dir: Path) -> bool:
    """Return whether the host has a Raft log, even a damaged one."""
    return state_of(data_dir / "raft") is not DirectoryState.EMPTY


def former_cluster_id(data_dir: Path) -> str:
    """Return the cluster ID in the node's certificate."""
    return identity_of(read_certificate(data_dir, NODE_FILE)).cluster_id


def read_certificate(data_dir: Path, name: str) -> x509.Certificate:
    """Return the first certificate of a file in pki, or raise FAILED_PRECONDITION."""
    path = pki_directory(data_dir) / name
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())[0]
    except (OSError, ValueError) as error:
        why = f"cannot read {path}: run as root, and put the directory pki back if it was moved"
        raise BlixardError(Code.FAILED_PRECONDITION, why) from error


def require_stopped_daemon(settings: Settings) -> None:
    """Look for the daemon's socket, because the daemon's lock was lost with the log."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(settings.transport.http.unix_socket)
        except (FileNotFoundError, ConnectionRefusedError):
            return
    raise BlixardError(Code.FAILED_PRECONDITION, "the daemon is running: stop it first")
