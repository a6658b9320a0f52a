"""Switches the data directory from one cluster to another atomically.

The new member's files are written to ``joining/member``. Renaming that directory to ``entering`` is
the commit point. After the rename, `complete`, which runs at every start, moves the files into
place one by one, so an interrupted switch resumes at the next start. Of the old cluster only the
audit log is kept, in ``left/CLUSTER``.
"""

from __future__ import annotations

import shutil
from itertools import count
from pathlib import Path

import msgspec
from cryptography import x509

from blixard.consensus.etcd.directory import create as create_on_etcd
from blixard.consensus.storage.raft.creating import create_joiner
from blixard.consensus.storage.raft.identity import Identity
from blixard.daemon.joining import attempt
from blixard.daemon.joining.attempt import Attempt
from blixard.fileio.sync import sync_directory
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import JoinClusterReply, MemberAddress
from blixard.security import authority, keyfiles
from blixard.security.certificates import same_key, signed_by
from blixard.security.issuing import open_secrets
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.peer_id import FILE as PEER_KEY
from blixard.security.peer_id import certified_id, id_of, read_peer_key
from blixard.security.pki import NODE, node_file
from blixard.security.secretbox import KEY_FILE

_STAGED = "member"
_ENTERING = "entering"
_AUDIT = "audit"
_FROM = "from"
_ALONE = "alone"
_LEFT = "left"
MEMBERS = "members.json"
"""File with the members' addresses at join time, used until the cluster state has them."""

_PARTS = ("pki", "raft", "etcd", _AUDIT, MEMBERS)


def stage(
    data: Path, made: Attempt, reply: JoinClusterReply, *, left: str, on_etcd: bool = False
) -> NodeIdentity:
    """Write the new member's files next to the current files. Blocking.

    :param left: the ID of the cluster that the host leaves, or ''.
    :param on_etcd: whether the log is in etcd instead of on this host.
    :raises BlixardError: INTERNAL if the reply does not match the request; else as `create_joiner`.
    :raises OSError: if files cannot be written.
    """
    identity = NodeIdentity(cluster_id=reply.cluster_id, name=made.request.name, number=reply.id)
    staged = data / attempt.DIRECTORY / _STAGED
    if staged.exists():
        shutil.rmtree(staged)
    staged.mkdir(mode=0o700)
    keyfiles.create_directory(staged / "pki", _keys(made, reply, identity))
    (staged / _AUDIT).mkdir(mode=0o700)
    log = Identity(
        cluster_id=identity.cluster_id,
        node_id=identity.number,
        incarnation=reply.incarnation,
        agent=reply.agent,
    )
    if on_etcd:
        create_on_etcd(staged / "etcd", log)
    else:
        known = [member.id for member in reply.members] if reply.agent else ()
        create_joiner(staged / "raft", log, known)
    keyfiles.write(staged / MEMBERS, msgspec.json.encode(reply.members))
    keyfiles.write(staged / _FROM, left.encode())
    return identity


def stage_alone(data: Path, *, left: str) -> None:
    """Stage a switch to a new single-node cluster. Blocking. :raises OSError:"""
    attempt.forget(data)
    keyfiles.create_directory(data / attempt.DIRECTORY, {})
    staged = {_FROM: left.encode(), _ALONE: b""}
    keyfiles.create_directory(data / attempt.DIRECTORY / _STAGED, staged)


def decide(data: Path) -> None:
    """Commit the staged switch. The old node must have stopped completely. Blocking.

    :raises OSError: if the commit fails.
    """
    (data / attempt.DIRECTORY / _STAGED).rename(data / _ENTERING)
    sync_directory(data)


def complete(data: Path) -> bool:
    """Move the new member's files into place if a switch was committed. Blocking.

    :returns: whether there was anything to do.
    :raises OSError: on failure; the call can be repeated.
    """
    entering = data / _ENTERING
    if (data / attempt.DIRECTORY / _STAGED / _ALONE).exists():
        decide(data)  # the request to leave was acknowledged, and the daemon died while stopping
    if not entering.exists():
        attempt.sweep(data)
        return False
    alone = (entering / _ALONE).exists()
    for part in _PARTS:
        _replace(data / part, None if alone else entering / part, entering / f"old-{part}")
    cluster = (entering / _FROM).read_text()
    if cluster and (entering / f"old-{_AUDIT}").exists():
        kept = _free(data / _LEFT, cluster)
        kept.mkdir(mode=0o700, parents=True, exist_ok=True)
        (entering / f"old-{_AUDIT}").rename(kept / _AUDIT)
        for directory in (kept, kept.parent, data):
            sync_directory(directory)
    # Rename before deleting: a half-deleted ``entering`` would look like a switch to resume.
    attempt.forget(data)
    entering.rename(data / attempt.DIRECTORY)
    sync_directory(data)
    attempt.forget(data)
    return True


def first_members(data: Path) -> tuple[MemberAddress, ...]:
    """Return the other members at join time; empty on the node that bootstrapped. Blocking."""
    try:
        return msgspec.json.decode((data / MEMBERS).read_bytes(), type=tuple[MemberAddress, ...])
    except FileNotFoundError:
        return ()


def _keys(made: Attempt, reply: JoinClusterReply, who: NodeIdentity) -> dict[str, bytes]:
    key = made.key
    certificate = x509.load_pem_x509_certificate(reply.certificate.encode())
    ca = x509.load_pem_x509_certificate(reply.ca_certificate.encode())
    fits = same_key(certificate, key) and signed_by(certificate, ca)
    # A voter older than 0.4.0 certifies no peer ID; the node renews the certificate at startup.
    ids = ("", id_of(read_peer_key(made.peer_key_pem)) if made.peer_key_pem else "")
    if not fits or identity_of(certificate) != who or certified_id(certificate) not in ids:
        raise BlixardError(Code.INTERNAL, "the received certificate does not match the request")
    secrets = open_secrets(reply.secrets, key, who)
    files = authority.files(reply.ca_certificate.encode(), secrets.ca_key or None) | {
        NODE: node_file(key, certificate, ca),
        KEY_FILE: secrets.state_key,
    }
    return files | ({PEER_KEY: made.peer_key_pem} if made.peer_key_pem else {})


def _free(left: Path, cluster: str) -> Path:
    """Return an unused directory for a cluster's files; a host can leave a cluster repeatedly."""
    names = (cluster if number == 1 else f"{cluster}.{number}" for number in count(1))
    return next(left / name for name in names if not (left / name / _AUDIT).exists())


def _replace(path: Path, new: Path | None, old: Path) -> None:
    """Move `path` to `old` and `new`, if given, to `path`. Resumable after an interruption."""
    if new is not None and not new.exists():
        return  # already moved into place
    if path.exists():
        path.rename(old)
    if new is not None:
        new.rename(path)
    for directory in (path.parent, old.parent):
        sync_directory(directory)
