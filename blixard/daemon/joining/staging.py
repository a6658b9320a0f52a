"""Switches the data directory from one cluster to another atomically.

This node's files for the new cluster are first written (staged) to ``joining/member``. Renaming
that directory to ``entering`` is the commit point. After the rename, `complete` moves the files
into place one by one. The daemon calls `complete` at every start, so an interrupted switch resumes.
The old cluster's files are deleted, except for its audit log, which is moved to ``left/CLUSTER``.
"""

from __future__ import annotations

import shutil
from itertools import count
from pathlib import Path

import msgspec
from cryptography import x509

from blixard.config.node_name import NAME_FILE, name_file
from blixard.consensus.etcd.directory import create as create_on_etcd
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.daemon.cluster.witness import WITNESS_FILE
from blixard.daemon.data_directory import COMMITTED_JOIN
from blixard.daemon.joining import attempt
from blixard.daemon.joining.attempt import JoinAttempt
from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import JoinClusterReply, MemberAddress
from blixard.security import authority, keyfiles
from blixard.security.certificates import is_signed_by, matches_key
from blixard.security.issuing import decrypt_secrets
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.peer_id import KEY_FILE as PEER_KEY
from blixard.security.peer_id import certified_id, id_of, read_peer_key
from blixard.security.pki import NODE_FILE, node_file
from blixard.security.secretbox import KEY_FILE

_STAGED_DIR = "member"
_AUDIT_DIR = "audit"
_OLD_CLUSTER_FILE = "from"
_SINGLE_NODE_MARKER = "alone"
_OLD_CLUSTERS_DIR = "left"
MEMBERS_FILE = "members.json"
"""The file that lists the members' addresses at the time of the join.

The node uses these addresses until it has received the cluster state.
"""

_CLUSTER_PATHS = ("pki", "raft", "etcd", _AUDIT_DIR, MEMBERS_FILE)


def stage(
    data_dir: Path,
    join_attempt: JoinAttempt,
    reply: JoinClusterReply,
    *,
    old_cluster_id: str,
    on_etcd: bool = False,
) -> NodeIdentity:
    """Write the files for the new cluster next to the current files. Blocking.

    :param old_cluster_id: the ID of the cluster that the host leaves, or ''.
    :param on_etcd: whether the log is in etcd instead of on this host.
    :raises BlixardError: INTERNAL if the reply does not match the request; also if the new Raft log
        cannot be created.
    :raises OSError: if files cannot be written.
    """
    identity = NodeIdentity(
        cluster_id=reply.cluster_id, name=join_attempt.request.name, number=reply.id
    )
    staged = data_dir / attempt.DIRECTORY / _STAGED_DIR
    if staged.exists():
        shutil.rmtree(staged)
    staged.mkdir(mode=0o700)
    keyfiles.create_directory(staged / "pki", _pki_files(join_attempt, reply, identity))
    (staged / _AUDIT_DIR).mkdir(mode=0o700)
    log_identity = Identity(
        cluster_id=identity.cluster_id,
        node_id=identity.number,
        incarnation=reply.incarnation,
        agent=reply.agent,
    )
    if on_etcd:
        create_on_etcd(staged / "etcd", log_identity)
    else:
        member_ids = [member.id for member in reply.members] if reply.agent else ()
        create_for_join(staged / "raft", log_identity, member_ids)
    keyfiles.write(staged / MEMBERS_FILE, msgspec.json.encode(reply.members))
    keyfiles.write(staged / _OLD_CLUSTER_FILE, old_cluster_id.encode())
    return identity


def stage_single_node(data_dir: Path, *, old_cluster_id: str) -> None:
    """Stage a switch to a new single-node cluster. Blocking.

    :raises OSError: if a file operation fails.
    """
    attempt.discard(data_dir)
    # The next start reads its settings before it replaces the keys, and may take another name.
    name_file(data_dir).unlink(missing_ok=True)
    keyfiles.create_directory(data_dir / attempt.DIRECTORY, {})
    staged = {_OLD_CLUSTER_FILE: old_cluster_id.encode(), _SINGLE_NODE_MARKER: b""}
    keyfiles.create_directory(data_dir / attempt.DIRECTORY / _STAGED_DIR, staged)


def commit(data_dir: Path) -> None:
    """Commit the staged switch. Nothing may still use the old cluster's files. Blocking.

    :raises OSError: if the commit fails.
    """
    (data_dir / attempt.DIRECTORY / _STAGED_DIR).rename(data_dir / COMMITTED_JOIN)
    sync_directory(data_dir)


def complete(data_dir: Path) -> bool:
    """Move the staged files into place if a switch was committed. Blocking.

    :returns: whether there was anything to do.
    :raises OSError: on failure; the call can be repeated.
    """
    entering = data_dir / COMMITTED_JOIN
    if (data_dir / attempt.DIRECTORY / _STAGED_DIR / _SINGLE_NODE_MARKER).exists():
        # A request to leave the cluster was acknowledged, but the daemon died before it committed
        # the switch. Commit it now.
        commit(data_dir)
    if not entering.exists():
        attempt.remove_leftovers(data_dir)
        return False
    is_single_node = (entering / _SINGLE_NODE_MARKER).exists()
    for part in _CLUSTER_PATHS:
        _replace(
            data_dir / part, None if is_single_node else entering / part, entering / f"old-{part}"
        )
    cluster = (entering / _OLD_CLUSTER_FILE).read_text()
    if cluster and (entering / f"old-{_AUDIT_DIR}").exists():
        archive_dir = _unused_directory(data_dir / _OLD_CLUSTERS_DIR, cluster)
        archive_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        (entering / f"old-{_AUDIT_DIR}").rename(archive_dir / _AUDIT_DIR)
        for directory in (archive_dir, archive_dir.parent, data_dir):
            sync_directory(directory)
    # Rename ``entering`` before deleting it. If a crash left the directory partly deleted under
    # that name, the next start would try to resume the switch.
    attempt.discard(data_dir)
    entering.rename(data_dir / attempt.DIRECTORY)
    sync_directory(data_dir)
    attempt.discard(data_dir)
    return True


def is_committed(data_dir: Path) -> bool:
    """Return whether a switch awaits `complete`. Blocking."""
    return (data_dir / COMMITTED_JOIN).exists()


def initial_members(data_dir: Path) -> tuple[MemberAddress, ...]:
    """Return the members that the cluster had when this node joined. Blocking.

    The result is empty on the node that created the cluster.
    """
    try:
        return msgspec.json.decode(
            (data_dir / MEMBERS_FILE).read_bytes(), type=tuple[MemberAddress, ...]
        )
    except FileNotFoundError:
        return ()


def _pki_files(
    join_attempt: JoinAttempt, reply: JoinClusterReply, identity: NodeIdentity
) -> dict[str, bytes]:
    key = join_attempt.key
    certificate = x509.load_pem_x509_certificate(reply.certificate.encode())
    ca = x509.load_pem_x509_certificate(reply.ca_certificate.encode())
    is_valid = matches_key(certificate, key) and is_signed_by(certificate, ca)
    if (
        not is_valid
        or identity_of(certificate) != identity
        or certified_id(certificate) != id_of(read_peer_key(join_attempt.peer_key_pem))
    ):
        raise BlixardError(Code.INTERNAL, "the received certificate does not match the request")
    secrets = decrypt_secrets(reply.secrets, key, identity)
    is_witness = join_attempt.request.witness
    files = authority.file_contents(reply.ca_certificate.encode(), secrets.ca_key or None)
    files[NAME_FILE] = f"{identity.name}\n".encode()
    files[NODE_FILE] = node_file(key, certificate, ca)
    files |= {WITNESS_FILE: b""} if is_witness else {KEY_FILE: secrets.state_key}
    return files | {PEER_KEY: join_attempt.peer_key_pem}


def _unused_directory(parent: Path, cluster: str) -> Path:
    """Return an unused directory for the audit log of a cluster that this host has left.

    The name gets a numeric suffix if the host has left the same cluster before.
    """
    names = (cluster if number == 1 else f"{cluster}.{number}" for number in count(1))
    return next(parent / name for name in names if not (parent / name / _AUDIT_DIR).exists())


def _replace(path: Path, new: Path | None, old: Path) -> None:
    """Move `path` to `old`, and then move `new` (if given) to `path`.

    The call can be repeated after an interruption.
    """
    if new is not None and not new.exists():
        return  # already moved into place
    if path.exists():
        path.rename(old)
    if new is not None:
        new.rename(path)
    for directory in (path.parent, old.parent):
        sync_directory(directory)
