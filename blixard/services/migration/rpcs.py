"""Declares the RPCs for migration, cordon, drain and rebalancing."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.syntax.rule import optional
from blixard.model.syntax.validate import VM_NAME, line
from blixard.scheduler.drain.batch import CONCURRENCY_MAX
from blixard.services.base.pages import PAGE_RULES
from blixard.services.base.rpc import Rpc
from blixard.services.migration import balancing, drain, estimate, operations
from blixard.services.usage.rpcs import VM_NAMES
from blixard.services.validation.fields import (
    DAY_SECONDS,
    NAME,
    NODE,
    OPERATION_ID_MAX,
    OWNER,
    SIZE,
    WAIT_SECONDS_MAX,
    required,
    seconds,
)
from blixard.services.validation.images import count_rule

REASON_MAX = 256
DEADLINE_SECONDS_MAX = 30 * DAY_SECONDS


_OPERATION = {
    "id": required("the operation's ID, as shown in the list of operations", line(OPERATION_ID_MAX))
}
_BATCH_OPTIONS = {
    "at_once": count_rule(CONCURRENCY_MAX),
    "deadline_seconds": seconds(DEADLINE_SECONDS_MAX),
}


def _check_migrate(request: r.MigrateVmRequest) -> None:
    if request.live_migration and request.offline:
        raise invalid("offline", "cannot be combined with live_migration")


RPCS = (
    Rpc(
        r.CordonNodeRequest,
        drain.cordon_node,
        {**NAME, "reason": line(REASON_MAX), "admitted_vms": VM_NAMES},
    ),
    Rpc(r.UncordonNodeRequest, drain.uncordon_node, NAME),
    Rpc(
        r.DrainNodeRequest, drain.drain_node, {**NAME, **_BATCH_OPTIONS, "reason": line(REASON_MAX)}
    ),
    Rpc(r.ReturnVmsRequest, drain.return_vms, {**NAME, **_BATCH_OPTIONS}),
    Rpc(r.BalanceClusterRequest, drain.balance_cluster, {**_BATCH_OPTIONS, "moves": SIZE}),
    Rpc(r.GetBalancingStatusRequest, balancing.get_balancing_status),
    Rpc(
        r.MigrateVmRequest,
        operations.migrate_vm,
        {"vm_name": VM_NAME, "target_node_id": optional(VM_NAME)},
        check=_check_migrate,
    ),
    Rpc(
        r.ListOperationsRequest,
        operations.list_operations,
        {**OWNER, **PAGE_RULES, **NODE, "vm_name": optional(VM_NAME)},
    ),
    Rpc(
        r.GetOperationRequest,
        operations.get_operation,
        {**_OPERATION, "wait_seconds": seconds(WAIT_SECONDS_MAX)},
    ),
    Rpc(r.FollowOperationRequest, operations.follow_operation, _OPERATION),
    Rpc(r.CancelOperationRequest, operations.cancel_operation, _OPERATION),
    Rpc(
        r.ResolveOperationRequest,
        operations.resolve_operation,
        {
            **_OPERATION,
            "host_is_off": required(
                "confirm that the source's host is powered off; only then can the VM resume on "
                "the target"
            ),
        },
    ),
    Rpc(r.AdmitMigrationRequest, operations.admit_migration, _OPERATION),
    Rpc(r.ProbeMigrationRequest, operations.probe_migration),
    Rpc(r.MeasureVmRequest, estimate.measure_vm, {**NAME, "probe_target": optional(VM_NAME)}),
)
