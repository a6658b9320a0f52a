"""The rule that turns a deleted VM into a stopped VM."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import UndeleteVm
from blixard.model.replicated.records import VmRecord
from blixard.state import pool_requests
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import lifecycle, retention
from blixard.state.vm.snapshots import with_later_volumes


def undelete(state: ClusterState, command: c.Command, body: UndeleteVm) -> tuple[ClusterState, str]:
    """Create the VM again. A cordon or a full disk is no obstacle, because the files exist."""
    deleted = state.deleted_vms.get(body.uuid)
    if deleted is None or deleted.purging or deleted.vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, "the deleted VM was changed concurrently")
    vm = undeleted_record(state, body)
    state, uuid = lifecycle.create(
        retention.without_record(state, vm.uuid), command, c.CreateVm(vm=vm)
    )
    if vm.spec.protect.copies:
        pool_requests.check_not_shared(state, vm, "name")
    return vm_table.put(state, replace(state.vms[uuid], created_at_ms=vm.created_at_ms)), uuid


def undeleted_record(state: ClusterState, body: UndeleteVm) -> VmRecord:
    """Return the record that the command gives the VM."""
    vm = state.deleted_vms[body.uuid].vm
    undeleted = retention.with_settings(
        state, replace(vm, spec=body.spec or vm.spec), body.name, body
    )
    undeleted = replace(undeleted, revision=vm.revision + 1, was_undeleted=True)
    return with_later_volumes(vm, undeleted) if vm.spec.disks else undeleted
