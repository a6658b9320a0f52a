"""Decides which calls a witness can run locally.

A witness is a Raft voter that runs no VMs and holds no cluster keys. Calls that must run on another
node are not affected: a witness forwards them, as every node does.
"""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code, Reason
from blixard.schema.methods import Effect, Method, ResourceKind, Routing
from blixard.state.cluster import ClusterState

_DATA_RESOURCES = frozenset(ResourceKind) - {ResourceKind.CLUSTER, ResourceKind.NODE}


def check_runs_on_witness(state: ClusterState, node: str, method: Method) -> None:
    """Refuse a call that needs a hypervisor, an image store or the cluster's keys.

    :raises BlixardError: UNAVAILABLE if the call must run on the leader. A witness that is elected
        transfers leadership, so a retry can succeed. FAILED_PRECONDITION for other refused calls.
    """
    if method.effect is Effect.READ or method.service == "SessionService":
        return
    if method.effect is Effect.LOCAL and (
        method.resource not in _DATA_RESOURCES or method.where is Routing.VM_NODE
    ):
        # `VM_NODE` calls are forwarded to the node that has the VM, which is never a witness. Such
        # a call runs here only if the VM does not exist, so let the handler report that.
        return
    if len(state.members) <= 1:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{node} is a witness that has not joined a cluster: run blixard cluster join",
            reason=Reason.WITNESS,
        )
    if method.where is Routing.LEADER:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"the witness {node} is transferring leadership: try again",
            retry_after=0.2,
        )
    raise no_hypervisor_error(node)


def no_hypervisor_error(node: str) -> BlixardError:
    """Return the error for a call that needs the VMs or images of the witness `node`."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{node} is a witness and stores no VMs or images: send the request to another node",
        reason=Reason.WITNESS,
    )
