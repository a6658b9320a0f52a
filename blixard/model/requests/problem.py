"""Requests and replies for the list of the cluster's problems."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.problem import FaultTolerance, Problem, ProblemKind
from blixard.model.replicated.state_check import StateDigest
from blixard.model.transport import PeerPath, RelayConnection
from blixard.model.trash import TrashEntry


class ListProblemsRequest(Value, frozen=True):
    pass


class ListProblemsReply(Value, frozen=True):
    """The problems that the caller may see, the most severe first.

    `omitted` counts, by kind, the problems that exceed the limit for one kind. `fault_tolerance` is
    None without quorum, and if etcd provides the quorum. `shutdown_blockers` says, for each drained
    node, why its host must keep running. The text is empty if the host can be shut down.
    """

    problems: tuple[Problem, ...] = ()
    omitted: dict[str, int] = {}
    fault_tolerance: FaultTolerance | None = None
    shutdown_blockers: dict[str, str] = {}

    @property
    def lacks_quorum(self) -> bool:
        """Whether the node that answered cannot reach a quorum."""
        return any(problem.kind == ProblemKind.NO_QUORUM for problem in self.problems)


class GetNodeObservationsRequest(Value, frozen=True):
    """With `probed_node`, the reply says only whether that member answers the called node.

    With `open_migration_port`, the node starts its listener for migrations, so that the caller can
    probe it. The reply then has only that port.
    """

    probed_node: str = ""
    open_migration_port: bool = False


class FailedCheck(Value, frozen=True):
    """A finding of ``blixard doctor``."""

    name: str = ""
    message: str = ""
    remedy: str = ""


class StoreCondition(Value, frozen=True):
    """Why a node cannot read a backup store, or else the store's space. An unknown size is 0."""

    name: str = ""
    error: str = ""
    free_bytes: int = 0
    size_bytes: int = 0
    future_backups: int = 0
    """The number of backups that are dated in the future."""
    newer_incarnation: int = 0
    """The incarnation of this cluster whose claim makes the store read-only, or 0."""

    @property
    def is_low(self) -> bool:
        """Whether less than a tenth of the space, or less than 1 GiB, is free."""
        return self.size_bytes > 0 and self.free_bytes < max(self.size_bytes // 10, 1 << 30)


class LoopStall(Value, frozen=True):
    """A time in which a daemon's event loop did not run.

    :param cpu_ms: the processor time that the daemon used meanwhile.
    :param is_caused_by_host: the whole process stood still.
    """

    duration_ms: int = 0
    cpu_ms: int = 0
    cause: str = ""
    is_caused_by_host: bool = False


class NodeObservations(Value, frozen=True):
    """What a node knows about itself beyond the replicated state. A time is 0 if it is unknown.

    :param paths: the node's paths to the voters.
    :param slow_flush_ms: the duration of a flush of the Raft log, or 0 unless `log_disk` is slow.
    :param hosted_relays: the URLs of the relays that run on the node's own host.
    :param damaged_backups: the number of damaged backups in each store that has any.
    :param misplaced_domains: the UUIDs of other nodes' VMs that have a domain on this node.
    :param misplaced_guests: those of the `misplaced_domains` that are running.
    :param orphaned_disks: ``POOL/UUID`` of each disk without a record in a pool.
    :param backup_key_errors: why the node's key does not open a backup store, by store.
    :param is_incomplete: the daemon has just started, and some checks have no result yet.
    :param internal_errors: the tasks and methods that have recently had an unexpected error.
    :param damaged_stores: the backup stores that have damaged pack files.
    :param vxlan_lost_mtus: for each node that this node has been probing for a while, the smallest
        MTU at which that node's probes do not arrive here; 0 if all probes arrive.
    :param disconnected_guests: why a guest's tap device has no bridge, by the VM's UUID.
    """

    not_ready_reason: str = ""
    certificate_expires_at_ms: int = 0
    ca_expires_at_ms: int = 0
    relays: tuple[RelayConnection, ...] = ()
    paths: tuple[PeerPath, ...] = ()
    hosted_relays: tuple[str, ...] = ()
    memory_used_bytes: int = 0
    memory_total_bytes: int = 0
    damaged_backups: dict[str, int] = {}
    backup_key_errors: dict[str, str] = {}
    state_digests: tuple[StateDigest, ...] = ()
    misplaced_domains: tuple[str, ...] = ()
    misplaced_guests: tuple[str, ...] = ()
    orphaned_disks: tuple[str, ...] = ()
    is_incomplete: bool = False
    internal_errors: tuple[str, ...] = ()
    failed_checks: tuple[FailedCheck, ...] = ()
    stores: tuple[StoreCondition, ...] = ()
    damaged_stores: tuple[str, ...] = ()
    browser_certificate_expires_at_ms: int = 0
    browser_certificate_error: str = ""
    vxlan_lost_mtus: dict[str, int] = {}
    disconnected_guests: dict[str, str] = {}
    stalls: tuple[LoopStall, ...] = ()
    slow_flush_ms: int = 0
    log_disk: str = ""
    trash: tuple[TrashEntry, ...] = ()
    reaches_probed_node: bool = False
    migration_port: int = 0


class GetNodeDiagnosticsRequest(Value, frozen=True):
    """An empty `name` selects the node that receives the call."""

    name: str = ""


class NodeDiagnostics(Value, frozen=True):
    """A node's part of a support archive. The files are meant for people, and can change.

    :param files: texts without secrets, by file name.
    :param errors: why a file could not be collected, by file name.
    :param members: the names of the cluster's members, as far as the node knows them.
    """

    node: str = ""
    files: dict[str, str] = {}
    errors: dict[str, str] = {}
    members: tuple[str, ...] = ()


class ExportSupportArchiveRequest(Value, frozen=True):
    """A dry run authorizes the caller and collects nothing."""

    dry_run: bool = False


class SupportArchivePart(Value, frozen=True):
    """A part of a ``.tar.gz`` file. Only the last part has the fields other than `data`.

    :param nodes: the nodes that answered.
    :param warnings: the reason for each missing node or file.
    """

    data: bytes = b""
    file_name: str = ""
    sha256: str = ""
    nodes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
