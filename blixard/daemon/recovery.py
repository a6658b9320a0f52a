"""``blixardd --recover`` and ``--restore``: one node begins its cluster anew.

Both prepare first, and change nothing until `Fresh.begin`. The log goes on in a new incarnation, in
which this node is the only voter; the others are strangers to it and join again.
"""

from __future__ import annotations

import io
import os
import resource
import secrets
from dataclasses import dataclass
from pathlib import Path

import msgspec

from blixard.config.settings import Settings
from blixard.consensus.core.messages import EntryKind, SnapshotMeta
from blixard.consensus.storage.raft.identity import Identity, read_identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.recovering import all_entries, create_alone, put_in_place
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.audited import audited, open_trail
from blixard.model.audit import AuditEvent
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.member import MEMBER_ID_MAX
from blixard.model.sizes import format_bytes
from blixard.security.audit.trail import Trail
from blixard.state import audit, codec, recovering
from blixard.state.apply import UnknownLevel
from blixard.state.backup import HEAD, unpack
from blixard.state.cluster import ClusterState

MIB = 1024**2


@dataclass(frozen=True, kw_only=True)
class Fresh:
    """What the cluster begins anew with. `lost` are the members that are strangers from then on.

    `after` is the entry that the log goes on from.
    """

    data: Path
    trail: Trail
    node: str
    method: str
    identity: Identity
    after: SnapshotMeta
    state: ClusterState
    lost: tuple[str, ...]

    def begin(self, now_ms: int) -> Path | None:
        """Put the new log in the old one's place; where that is kept, None where none was.

        :raises BlixardError: what stood in the way; the old log is in its place then.
        """
        raft, fresh = self.data / "raft", self.data / "raft.new"
        create_alone(fresh, self.identity, after=self.after, state=codec.pieces(self.state))
        self.trail.changed(
            self.after.index + 1,
            AuditEvent(
                at_ms=now_ms,
                principal="local root",
                method=self.method,
                resource=f"cluster/{self.identity.cluster_id}",
                fields=tuple(f"without={name}" for name in self.lost),
                code=audit.OK,
                node=self.node,
            ),
        )
        self.trail.flush()
        kept = self.data / f"raft.before-{self.identity.incarnation}"
        there = raft.exists()
        put_in_place(fresh, raft, kept)
        return kept if there else None


def finish(data: Path) -> bool:
    """Whether an earlier attempt was stopped at its last step, which is done now."""
    raft, fresh = data / "raft", data / "raft.new"
    if raft.exists() or state_of(fresh) is not DirectoryState.MEMBER:
        return False
    put_in_place(fresh, raft, raft)
    return True


def from_log(settings: Settings, now_ms: int) -> Fresh:
    """Begin anew with all that this node's own log holds, for a majority that was lost.

    :raises BlixardError: FAILED_PRECONDITION where the daemon runs, or the log holds no state.
    """
    data, name = Path(settings.node.data_dir), settings.node.name
    if state_of(data / "raft") is DirectoryState.SINGLE_NODE:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{data / 'raft'} is of a version without members, and has lost none: start the daemon",
        )
    store = RaftStore.open(data / "raft")
    try:
        trail = _trail(settings)
        state = _replayed(store, trail)
        last = SnapshotMeta(store.last_index(), store.term(store.last_index()))
        own = state.members.get(name)
        if own is None or own.id != store.identity.node_id:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the log of {name} does not know it as a member yet: recover another node",
            )
        return _fresh(
            settings, trail, "recover", store.identity, now_ms=now_ms, after=last, state=state
        )
    finally:
        store.close()


def from_backup(settings: Settings, file: Path, now_ms: int) -> Fresh:
    """Begin anew with a backup of the state, for a cluster that was lost as a whole.

    :raises BlixardError: INVALID_ARGUMENT where the file is none.
    """
    try:
        state = unpack(_read_backup(file))
    except OSError as error:
        raise invalid("--restore", f"cannot read {file}: {error.strerror}") from error
    except ValueError as error:
        raise invalid("--restore", f"{file} cannot be restored: {error}") from error
    except MemoryError:
        why = "this process ran out of memory: raise its limit, or restore on a host with more"
        raise invalid("--restore", f"{file} cannot be restored: {why}") from None
    data, name = Path(settings.node.data_dir), settings.node.name
    found = read_identity(data / "raft")
    after, identity = SnapshotMeta(), None if found is None else found[0]
    if identity is not None:
        store = RaftStore.open(data / "raft")  # also proves that no daemon runs
        after = SnapshotMeta(store.last_index(), store.term(store.last_index()))
        store.close()
    if identity is None or identity.cluster_id != state.cluster_id:
        own = state.members.get(name)
        number = secrets.randbelow(MEMBER_ID_MAX) + 1 if own is None else own.id
        identity = Identity(cluster_id=state.cluster_id, node_id=number, incarnation=0)
    trail = _trail(settings)
    state = recovering.without_tokens(state)
    return _fresh(settings, trail, "restore", identity, now_ms=now_ms, after=after, state=state)


def backup_bytes_max() -> int:
    """Half of the usable memory: a longer backup does not fit beside the state made of it."""
    limits = [resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA)]
    host = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min([host, *(limit for limit in limits if limit != resource.RLIM_INFINITY)]) // 2


def _read_backup(file: Path) -> bytes:
    """A file or a pipe; of one that is no backup, only the beginning.

    :raises ValueError: where it is too long.
    """
    limit = backup_bytes_max()
    with file.open("rb") as opened:
        if (head := opened.read(len(HEAD))) != HEAD:
            return head
        content = io.BytesIO()  # gives its bytes away without the copy that a join would make
        content.write(head)
        told = os.fstat(opened.fileno()).st_size
        while max(told, content.tell()) <= limit:
            if not content.write(opened.read(MIB)):
                return content.getvalue()
    raise ValueError(
        f"it is longer than {format_bytes(limit)}, half of this host's memory or of this "
        "process's limit (ulimit -v, -d): restore it with more memory"
    )


def _fresh(
    settings: Settings,
    trail: Trail,
    method: str,
    identity: Identity,
    *,
    now_ms: int,
    after: SnapshotMeta,
    state: ClusterState,
) -> Fresh:
    # By the clock: two nodes that are recovered by mistake must not take each other for members.
    incarnation = max(identity.incarnation + 1, now_ms // 1000)
    return Fresh(
        data=Path(settings.node.data_dir),
        trail=trail,
        node=settings.node.name,
        method=method,
        identity=Identity(
            cluster_id=state.cluster_id, node_id=identity.node_id, incarnation=incarnation
        ),
        # Never before an entry that the audit log tells of.
        after=SnapshotMeta(max(after.index, trail.index), after.term),
        state=recovering.alone(state, settings.node.name, identity.node_id),
        lost=tuple(one.name for one in state.members_sorted() if one.name != settings.node.name),
    )


def _trail(settings: Settings) -> Trail:
    keep_bytes = settings.audit.keep_mb * MIB or None
    trail = Trail(Path(settings.node.data_dir) / "audit", keep_bytes=keep_bytes)
    open_trail(trail)
    return trail


def _replayed(store: RaftStore, trail: Trail) -> ClusterState:
    """The state after the whole log; the audit log gets what it lacks."""
    machine = audited(trail)
    if store.newest is not None and (data := b"".join(store.newest.data())):
        machine.restore(machine.decode(data), store.newest.meta.index)
    try:
        for entry in all_entries(store):
            if entry.kind is EntryKind.NORMAL and entry.data:
                machine.apply(entry.index, entry.data)
    except (UnknownLevel, msgspec.MsgspecError) as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"this version cannot read the log: {error}"
        ) from error
    return machine.state
