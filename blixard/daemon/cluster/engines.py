"""Builds the configured consensus engine (embedded Raft or etcd)."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from blixard.config.settings import Settings
from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft import options as raft_options
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.ports import Network
from blixard.consensus.storage.raft.identity import Identity
from blixard.daemon.cluster.bootstrap import new_identity, open_log, remember_lost_log
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from blixard.security.node_identity import NodeIdentity
from blixard.state.machine import StateMachine

if TYPE_CHECKING:
    from blixard.consensus.etcd.engine import EtcdEngine

Engine: TypeAlias = "RaftEngine | EtcdEngine"
"""Either engine. Both provide `Consensus`, `Membership`, `Inbox` and the node's identity."""


def make_engine(
    settings: Settings,
    machine: StateMachine,
    network: Network,
    *,
    name_of: Callable[[int], str],
    before_snapshot: Callable[[int], None],
    on_flush: Callable[[float], None] = lambda seconds: None,
) -> Engine:
    """Create the engine without starting it.

    :param network: the peer network; only the Raft engine uses it.
    :param name_of: maps a member ID to the member's name.
    :param before_snapshot: called with a log index before a snapshot removes the entries up to that
        index. The callback must write the audit records of those entries to disk.
    :param on_flush: called with the duration of each flush of the Raft log.
    """
    data_dir, snapshot_entries = (
        Path(settings.node.data_dir),
        settings.consensus.snapshot_every_entries,
    )
    if settings.consensus.engine != "etcd":
        return RaftEngine(
            machine,
            network,
            open_store=partial(open_log, data_dir, _optional_path(settings.consensus.log_dir)),
            random=secrets.randbelow,
            name_of=name_of,
            options=raft_options.Options(snapshot_entries=snapshot_entries),
            on_log_lost=partial(remember_lost_log, data_dir),
            on_flush=on_flush,
            before_snapshot=before_snapshot,
        )
    # Imported late: the etcd modules are slow to import and the Raft engine does not need them.
    from blixard.consensus.etcd import options as etcd_options  # noqa: PLC0415
    from blixard.consensus.etcd.client_config import ClientConfig  # noqa: PLC0415
    from blixard.consensus.etcd.engine import EtcdEngine  # noqa: PLC0415

    etcd = settings.consensus.etcd
    return EtcdEngine(
        data_dir / "etcd",
        machine,
        member=settings.node.name,
        client_config=ClientConfig(
            endpoints=etcd.endpoints,
            ca_file=_optional_path(etcd.ca_file),
            cert_file=_optional_path(etcd.cert_file),
            key_file=_optional_path(etcd.key_file),
            user=etcd.user,
            password_file=_optional_path(etcd.password_file),
        ),
        prefix=etcd.prefix,
        bootstrap_identity=partial(_bootstrap_etcd_identity, settings),
        configuration=partial(_configuration, machine),
        name_of=name_of,
        options=etcd_options.Options(snapshot_entries=snapshot_entries),
        before_snapshot=before_snapshot,
    )


class EtcdClusterSwitch:
    """Rejects joining and leaving, because with etcd the settings determine the cluster.

    Implements `blixard.services.base.ports.ClusterSwitch`.
    """

    async def join(self, addresses: Sequence[str], token: str) -> NodeIdentity:
        """Raise UNSUPPORTED."""
        raise self._unsupported_error()

    async def leave(self) -> None:
        """Raise UNSUPPORTED."""
        raise self._unsupported_error()

    def _unsupported_error(self) -> BlixardError:
        return BlixardError(
            Code.UNSUPPORTED,
            "this node's cluster is set by its etcd settings, so the node cannot change clusters "
            "while it runs: stop the daemon, move its data directory away, update consensus.etcd, "
            "and set cluster.join to join the cluster in that etcd",
        )


def _optional_path(text: str) -> Path | None:
    return Path(text) if text else None


def _bootstrap_etcd_identity(settings: Settings) -> Identity:
    """Return the identity for a new log.

    :raises BlixardError: if this node has a cluster's certificates, which means that the node
        already belongs to a cluster whose log is missing from etcd.
    """
    data_dir, etcd = Path(settings.node.data_dir), settings.consensus.etcd
    if (data_dir / "pki").exists():
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{data_dir} has a cluster's certificates, but there is no log at {etcd.prefix} in "
            "etcd: restore etcd from a backup, correct consensus.etcd, or move the directory "
            "away to start a new cluster. A log from another consensus engine is not migrated to "
            "etcd",
        )
    return new_identity()


def _configuration(machine: StateMachine, local_id: int) -> ConfState:
    """Derive the voters and learners from the members table in the cluster state.

    If the table is empty, this node is the only voter.
    """
    members = machine.state.members_sorted()
    if not members:
        return ConfState(voters=(local_id,))
    voters = sorted(member.id for member in members if member.role is MemberRole.VOTER)
    others = sorted(member.id for member in members if member.role is not MemberRole.VOTER)
    return ConfState(voters=tuple(voters), learners=tuple(others))
