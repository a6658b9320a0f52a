"""Rules for creating, changing and deleting storage pools, and for the reports of their nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import asdict, replace

from blixard.model.errors import Code
from blixard.model.pool import CEPH_OPTIONS, PoolRecord, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.pools import DropPool, PutPool, ReportPool
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.disks import StoredDisk, disks_in, problem_on
from blixard.state.pools.replicas import without_lost_replicas

RuleResult = tuple[ClusterState, str]
POOLS_MAX = 64
_DISKS_SHOWN = 3


def put(state: ClusterState, command: c.Command, body: PutPool) -> RuleResult:
    """Create or change a pool. A node that leaves the pool must be verified again if it returns."""
    spec, old = body.spec, state.pools.get(body.spec.name)
    if body.expect_revision != (0 if old is None else old.revision):
        raise Refused(Code.CONFLICT, f"pool {spec.name} was changed concurrently")
    for node in spec.nodes:
        if node not in state.nodes and (old is None or node not in old.spec.nodes):
            raise Refused(Code.NOT_FOUND, f"there is no node {node}", field="spec.nodes")
    if old is None:
        if len(state.pools) >= POOLS_MAX:
            raise Refused(Code.RESOURCE_EXHAUSTED, f"the limit of {POOLS_MAX} pools is reached")
        return _put(state, PoolRecord(spec=spec, id=body.id, ceph_key=body.ceph_key)), spec.name
    _check_change(state, old.spec, spec)
    state = without_lost_replicas(state, old, spec.includes, "spec.nodes")
    ceph_key = body.ceph_key or old.ceph_key
    changed = replace(old, spec=spec, revision=old.revision + 1, ceph_key=ceph_key)
    return _put(state, with_reports_of(changed, spec.includes)), spec.name


def drop(state: ClusterState, command: c.Command, body: DropPool) -> RuleResult:
    """Delete an empty pool.

    A disk that is being deleted does not count if its node cannot reach the pool. Otherwise a pool
    that is lost for good, and its disks, could never be deleted.
    """
    pool = state.pools.get(body.name)
    if pool is None:
        raise Refused(Code.NOT_FOUND, f"there is no pool {body.name}", field="name")
    if disks := _describe(
        disk
        for disk in disks_in(state, body.name)
        if not (disk.deleting and problem_on(pool, disk.node))
    ):
        message = f"pool {body.name} holds {disks}: move or delete the disks first"
        raise Refused(Code.FAILED_PRECONDITION, message, field="name")
    for key, old_disk in sorted(state.old_disks.items()):
        is_in_pool = pool.spec.shared and any(pool.id in path for path in old_disk.paths)
        if is_in_pool and not problem_on(pool, old_disk.node):
            message = f"pool {body.name} holds old disk {key}: delete the old disk first"
            raise Refused(Code.FAILED_PRECONDITION, message, field="name")
    state = without_lost_replicas(state, pool, lambda node: False, "name")
    return replace(state, pools=state.pools.remove(body.name)), body.name


def report(state: ClusterState, command: c.Command, body: ReportPool) -> RuleResult:
    """Record a pool's state on the proposing node, and update the list of verified nodes.

    Only verified nodes may use the pool. Each node writes a marker file, its token, into the pool.
    In a local pool, a node is verified as soon as it reports its token. In a shared pool, that
    holds only for the first node. A later node is verified when an already verified node finds the
    new token, which proves that both nodes have mounted the same file system. In an RBD pool, all
    nodes have the same token, which identifies the pool in Ceph.
    """
    pool, node = state.pools.get(body.name), command.proposer
    if pool is None or pool.id != body.id or not pool.spec.includes(node):
        raise Refused(Code.CONFLICT, f"pool {body.name} was changed concurrently")
    if node in pool.verified and pool.reports[node].token != body.report.token:
        raise Refused(Code.CONFLICT, f"node {node} already has a token in pool {body.name}")
    if body.report.is_empty and node not in pool.verified:  # The report predates an acceptance.
        raise Refused(Code.CONFLICT, f"pool {body.name} was changed concurrently")
    reports, verified = pool.reports | {node: body.report}, set(pool.verified)
    if body.report.token and not (pool.spec.shared and verified):
        verified.add(node)
    has_common_token = not pool.spec.capabilities.files
    if has_common_token and body.report.token and body.report.token == pool.ceph_identity:
        verified.add(node)
    if node in verified:
        seen = set(body.seen_tokens) - {""}
        verified.update(other for other in reports if reports[other].token in seen)
    pool = replace(pool, reports=dict(sorted(reports.items())), verified=tuple(sorted(verified)))
    return _put(state, pool), body.name


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Return the state without the reports of a removed node."""
    for pool in tuple(state.pools.values()):
        state = _put(state, with_reports_of(pool, lambda other: other != node))
    return state


def put_audit_fields(before: ClusterState, command: c.Command, body: PutPool) -> tuple[str, ...]:
    """Return the audit fields: the names of the fields that changed."""
    old = before.pools.get(body.spec.name)
    if old is None and body.spec.is_rbd:
        options = (f"{key}={value}" for key in CEPH_OPTIONS if (value := getattr(body.spec, key)))
        return ("created", "driver=rbd", f"ceph_pool={body.spec.ceph_pool}", *options)
    if old is None:
        return ("created", f"path={body.spec.path}", *(("shared",) if body.spec.shared else ()))
    changed = (key for key, value in asdict(body.spec).items() if value != getattr(old.spec, key))
    return (*changed, *(("ceph_key",) if body.ceph_key else ()))


def fixed_fields(spec: PoolSpec) -> tuple[str, ...]:
    """Return the fields that cannot change, because they say where the existing disks are."""
    data_pool = ("ceph_data_pool",) if spec.ceph_data_pool else ()
    return ("driver", "path", "shared", "ceph_pool", "ceph_namespace", *data_pool)


def _check_change(state: ClusterState, old: PoolSpec, new: PoolSpec) -> None:
    for field in fixed_fields(old):
        if getattr(old, field) != getattr(new, field):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"cannot change on an existing pool: create another pool, and move the disks of "
                f"{new.name} there",
                field=f"spec.{field}",
            )
    disks = list(disks_in(state, new.name))
    for field, excluded in (
        ("nodes", _describe(disk for disk in disks if not new.includes(disk.node))),
        ("tenant", _describe(disk for disk in disks if not new.admits(disk.tenant))),
    ):
        if excluded:
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"this would exclude {excluded} from pool {new.name}: move the disks first",
                field=f"spec.{field}",
            )


def with_reports_of(pool: PoolRecord, is_kept: Callable[[str], bool]) -> PoolRecord:
    """Return the pool without the reports of the other nodes, which must be verified again."""
    reports = {node: found for node, found in pool.reports.items() if is_kept(node)}
    return replace(pool, reports=reports, verified=tuple(filter(is_kept, pool.verified)))


def _describe(disks: Iterable[StoredDisk]) -> str:
    names = sorted(disk.description for disk in disks)
    more = f" and {len(names) - _DISKS_SHOWN} more" if len(names) > _DISKS_SHOWN else ""
    return ", ".join(names[:_DISKS_SHOWN]) + more


def _put(state: ClusterState, pool: PoolRecord) -> ClusterState:
    return replace(state, pools=state.pools.insert(pool.spec.name, pool))
