"""Implements ``blixardd --recover`` and ``--restore``, which force a new single-node cluster.

Both options first prepare the new state. The Raft log stays unchanged until
`PreparedRecovery.replace_log` is called. The new log has this node as the only voter. The new log
also has a higher incarnation, a number that distinguishes the recovered cluster from the old
cluster. Members accept only peers with the same incarnation, so nodes with the old log are refused.
The other nodes are no longer members and must join again.
"""

from __future__ import annotations

import io
import os
import resource
import secrets
from dataclasses import dataclass
from pathlib import Path

import msgspec

from blixard.config.node_name import name_file
from blixard.config.settings import Settings
from blixard.consensus.core.messages import EntryKind, SnapshotMeta
from blixard.consensus.storage.raft.force_new_cluster import (
    all_entries,
    create_sole_voter,
    replace_directory,
)
from blixard.consensus.storage.raft.identity import Identity, read_identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.telemetry.audited_state import audited_state_machine, open_audit_log
from blixard.model.audit import AuditEvent
from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.members import MEMBER_ID_MAX
from blixard.model.syntax.sizes import format_bytes
from blixard.security.audit.trail import AuditTrail
from blixard.state import audit, codec
from blixard.state.apply import UnknownLevel
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.history import for_backup, with_gap
from blixard.state.nodes import force_new_cluster
from blixard.state.nodes.incarnations import next_incarnation
from blixard.state.nodes.state_backup import HEADER, unpack
from blixard.state.nodes.state_restore import restored
from blixard.state.recovery.progress import begin_catch_up

MIB = 1024**2


@dataclass(frozen=True, kw_only=True)
class PreparedRecovery:
    """The prepared state of the recovered cluster.

    `dropped_members` names all members of the old cluster except this node. `last_entry` has the
    index and term after which the new Raft log starts.
    """

    data_dir: Path
    audit_log: AuditTrail
    node: str
    method: str
    identity: Identity
    last_entry: SnapshotMeta
    state: ClusterState
    dropped_members: tuple[str, ...]

    def replace_log(self, now_ms: int) -> Path | None:
        """Replace the Raft log. Return where the old log is kept, or None if there was none.

        :raises BlixardError: on failure. The old log is not deleted, and the recovery can be run
            again.
        """
        raft, new_log = self.data_dir / "raft", self.data_dir / "raft.new"
        create_sole_voter(
            new_log, self.identity, after=self.last_entry, state=codec.encode_parts(self.state)
        )
        self.audit_log.record_change(
            self.last_entry.index + 1,
            AuditEvent(
                at_ms=now_ms,
                principal="local root",
                method=self.method,
                resource=f"cluster/{self.identity.cluster_id}",
                fields=tuple(f"without={name}" for name in self.dropped_members),
                code=audit.OK,
                node=self.node,
            ),
        )
        self.audit_log.flush()
        old_log = self.data_dir / f"raft.before-{self.identity.incarnation}"
        had_log = raft.exists()
        name_file(self.data_dir).unlink(missing_ok=True)  # the new state decides the name
        replace_directory(new_log, raft, old_log)
        return old_log if had_log else None


def finish_interrupted_recovery(data_dir: Path) -> bool:
    """Complete a recovery that was interrupted while it replaced the log directory.

    Returns whether there was such a recovery.
    """
    raft, new_log = data_dir / "raft", data_dir / "raft.new"
    if raft.exists() or state_of(new_log) is not DirectoryState.MEMBER:
        return False
    replace_directory(new_log, raft, raft)
    return True


def prepare_from_log(settings: Settings, now_ms: int) -> PreparedRecovery:
    """Prepare recovery from lost quorum, using every entry in this node's log.

    :raises BlixardError: FAILED_PRECONDITION if the daemon is running or the log holds no state.
    """
    data_dir, name = Path(settings.node.data_dir), settings.node.name
    store = RaftStore.open(data_dir / "raft")
    try:
        audit_log = _open_audit_log(settings)
        state = _replay_log(store, audit_log)
        last = SnapshotMeta(store.last_index(), store.term(store.last_index()))
        local_member = state.members.get(name)
        if local_member is None or local_member.id != store.identity.node_id:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the log of {name} does not list the node as a member yet: run the recovery on "
                "another node",
            )
        incarnation = max(store.identity.incarnation, state.incarnation)
        return _prepare(
            settings,
            audit_log,
            "recover",
            store.identity,
            now_ms=now_ms,
            last_entry=last,
            state=for_backup(state, DataVersion(incarnation, last.index)),
        )
    finally:
        store.close()


def read_state_backup(file: Path) -> ClusterState:
    """Return the state in a state backup.

    :raises BlixardError: INVALID_ARGUMENT if the file is not a usable backup.
    """
    try:
        return unpack(_read_backup(file))
    except OSError as error:
        raise invalid("--restore", f"cannot read {file}: {error.strerror}") from error
    except ValueError as error:
        raise invalid("--restore", f"{file} cannot be restored: {error}") from error
    except MemoryError:
        why = (
            "this process ran out of memory: raise its memory limit, or restore on a host with "
            "more memory"
        )
        raise invalid("--restore", f"{file} cannot be restored: {why}") from None


def prepare_from_backup(
    settings: Settings, file: Path, now_ms: int, *, rehearsal: bool = False
) -> PreparedRecovery:
    """Prepare recovery from a state backup, after the loss of all nodes.

    :raises BlixardError: INVALID_ARGUMENT if the file is not a usable backup, or if a rehearsal
        would replace the log of one of the cluster's own nodes.
    """
    state = restored(read_state_backup(file), rehearsal=rehearsal)
    data_dir, name = Path(settings.node.data_dir), settings.node.name
    stored_identity = read_identity(data_dir / "raft")
    last_entry, identity = SnapshotMeta(), None if stored_identity is None else stored_identity[0]
    if state.is_rehearsal and identity is not None and identity.cluster_id == state.cluster_id:
        why = f"this host is a node of cluster {state.cluster_id}: use a newly installed host"
        raise invalid("--rehearsal", why)
    if identity is not None:
        # Opening the log takes its lock, which also proves that no daemon is running.
        store = RaftStore.open(data_dir / "raft")
        last_entry = SnapshotMeta(store.last_index(), store.term(store.last_index()))
        store.close()
    if identity is None or identity.cluster_id != state.cluster_id:
        identity = _identity_in(state, name)
    data_dir.mkdir(mode=0o711, parents=True, exist_ok=True)  # if the daemon has never run here
    audit_log = _open_audit_log(settings)
    return _prepare(
        settings, audit_log, "restore", identity, now_ms=now_ms, last_entry=last_entry, state=state
    )


def prepare_without_log(
    settings: Settings, method: str, state: ClusterState, now_ms: int
) -> PreparedRecovery:
    """Prepare recovery from a given state, on a host that has no Raft log."""
    identity, audit_log = _identity_in(state, settings.node.name), _open_audit_log(settings)
    return _prepare(
        settings, audit_log, method, identity, now_ms=now_ms, last_entry=SnapshotMeta(), state=state
    )


def _identity_in(state: ClusterState, name: str) -> Identity:
    member = state.members.get(name)
    member_id = secrets.randbelow(MEMBER_ID_MAX) + 1 if member is None else member.id
    return Identity(cluster_id=state.cluster_id, node_id=member_id, incarnation=0)


def backup_bytes_max() -> int:
    """Return the size limit for a state backup, which is half of the usable memory.

    The backup and its decoded state must fit into memory at the same time.
    """
    limits = [resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA)]
    host = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min([host, *(limit for limit in limits if limit != resource.RLIM_INFINITY)]) // 2


def _read_backup(file: Path) -> bytes:
    """Read a backup from a file or pipe.

    Reading stops early if the file does not begin with a backup's header. The caller then rejects
    the bytes that were read.

    :raises ValueError: if the backup is too large.
    """
    limit = backup_bytes_max()
    with file.open("rb") as opened:
        if (head := opened.read(len(HEADER))) != HEADER:
            return head
        # BytesIO returns its content without copying it. Joining a list of parts would need twice
        # the memory.
        content = io.BytesIO()
        content.write(head)
        file_size = os.fstat(opened.fileno()).st_size
        while max(file_size, content.tell()) <= limit:
            if not content.write(opened.read(MIB)):
                return content.getvalue()
    raise ValueError(
        f"the file is larger than {format_bytes(limit)}, which is half of this host's memory or "
        "of this process's limit (ulimit -v, -d): restore it with more memory"
    )


def _prepare(
    settings: Settings,
    audit_log: AuditTrail,
    method: str,
    identity: Identity,
    *,
    now_ms: int,
    last_entry: SnapshotMeta,
    state: ClusterState,
) -> PreparedRecovery:
    # Derive the incarnation from the time. If two nodes are both recovered by mistake, they get
    # different incarnations and so refuse each other's connections.
    known = max(identity.incarnation, state.incarnation, state.backup_position.incarnation)
    incarnation = next_incarnation(known, now_ms)
    if not state.is_rehearsal:
        state = begin_catch_up(state, state.backup_position)
    state = with_gap(state, state.backup_position, incarnation)
    state = force_new_cluster.with_others_unreachable(state, settings.node.name, now_ms)
    return PreparedRecovery(
        data_dir=Path(settings.node.data_dir),
        audit_log=audit_log,
        node=settings.node.name,
        method=method,
        identity=Identity(
            cluster_id=state.cluster_id, node_id=identity.node_id, incarnation=incarnation
        ),
        # The audit log identifies changes by Raft index, so never reuse an index that it contains.
        last_entry=SnapshotMeta(max(last_entry.index, audit_log.index), last_entry.term),
        state=force_new_cluster.with_single_member(state, settings.node.name, identity.node_id),
        dropped_members=tuple(
            member.name for member in state.members_sorted() if member.name != settings.node.name
        ),
    )


def _open_audit_log(settings: Settings) -> AuditTrail:
    keep_bytes = settings.audit.keep_mb * MIB or None
    audit_log = AuditTrail(Path(settings.node.data_dir) / "audit", keep_bytes=keep_bytes)
    open_audit_log(audit_log)
    return audit_log


def _replay_log(store: RaftStore, audit_log: AuditTrail) -> ClusterState:
    """Replay the Raft log and return the state. Also adds any records that the audit log lacks."""
    machine = audited_state_machine(audit_log)
    if store.newest_snapshot is not None and (
        snapshot := b"".join(store.newest_snapshot.read_data())
    ):
        machine.restore(machine.decode(snapshot), store.newest_snapshot.meta.index)
    try:
        for entry in all_entries(store):
            if entry.kind is EntryKind.NORMAL and entry.data:
                machine.apply(entry.index, entry.data)
    except (UnknownLevel, msgspec.MsgspecError) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"this version cannot read the log: {error}"
        ) from error
    return machine.state
