"""Shared checks for VM rules: whether a VM exists, and which node may act on the VM.

The proposer is the node that submitted a command to the log.
"""

from __future__ import annotations

from typing import Any

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def require_vm(state: ClusterState, uuid: str) -> VmRecord:
    """Return the VM with that UUID.

    :raises Refused: NOT_FOUND if there is no such VM.
    """
    vm = state.vms.get(uuid)
    if vm is None:
        raise Refused(Code.NOT_FOUND, f"there is no VM with UUID {uuid}")
    return vm


def check_proposer(state: ClusterState, command: c.Command, body: Any) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED if the VM belongs to another node.
    """
    vm = require_vm(state, body.uuid)
    if vm.node != command.proposer:
        raise Refused(
            Code.PERMISSION_DENIED, f"VM {vm.name} belongs to {vm.node}, not {command.proposer}"
        )
