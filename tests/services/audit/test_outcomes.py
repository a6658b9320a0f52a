"""The audit log says what happened: the action, the old and new values, and the result."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.audit import AuditEvent, FieldChange
from blixard.model.errors import BlixardError
from blixard.model.governing import Amounts, QuotaRecord
from blixard.model.replicated import commands as c
from blixard.model.vm import DesiredState, WaitCondition
from blixard.services.audit.search import matches
from blixard.state.audit_changes import HIDDEN
from tests.services.audit.test_audit import events
from tests.support.clusters.in_process_node import InProcessNode


async def test_filter_finds_an_action_whichever_method_caused_it(node: InProcessNode) -> None:
    for name in ("a", "b"):
        await node.apply(name, image="tiny", state=DesiredState.STARTED)
        await node.wait(name, WaitCondition.RUNNING)
    await node.apply("a", state=DesiredState.STOPPED)
    await node.call("VmService/StopVm", r.StopVmRequest(name="b"))
    await node.apply("a", state=DesiredState.ABSENT)
    for method, expected in (
        ("StopVm", [("VmService/ApplyVm", "vm/a"), ("VmService/StopVm", "vm/b")]),
        ("VmService/DeleteVm", [("VmService/ApplyVm", "vm/a")]),
        ("CreateVm", [("VmService/ApplyVm", "vm/a"), ("VmService/ApplyVm", "vm/b")]),
    ):
        found = await events(node, method=method)
        assert [(event.method, event.resource) for event in found] == expected
        assert {event.actions for event in found} == {(method.rpartition("/")[2],)}


@pytest.mark.parametrize(
    ("event", "is_found"),
    [
        (AuditEvent(index=5), True),  # before 0.6.0, a deletion had no field and no tenant
        (AuditEvent(index=5, tenant="acme", fields=("deleted",)), True),
        (AuditEvent(index=5, tenant="acme", fields=("memory_mib",)), False),
        (AuditEvent(tenant="acme", code="permission_denied"), True),
    ],
)
def test_deletions_in_records_of_earlier_versions_are_found(
    event: AuditEvent, is_found: bool
) -> None:
    event = replace(event, method="VmService/ApplyVm", resource="vm/web1")
    assert matches(event, r.ListAuditEventsRequest(method="DeleteVm")) is is_found


async def test_records_have_old_and_new_values_but_no_secret(node: InProcessNode) -> None:
    await node.apply(image="tiny", memory_mib=128, user_data="#cloud-config\npassword: one\n")
    await node.apply(memory_mib=256, user_data="#cloud-config\npassword: two\n")
    for vms in (3, 5):
        await node.propose(c.PutQuota(quota=QuotaRecord(tenant="acme", limits=Amounts(vms=vms))))
    found = await events(node)
    assert [change for event in found for change in event.changes] == [
        FieldChange("memory_mib", "128", "256"),
        FieldChange("user_data", HIDDEN, HIDDEN),
        FieldChange("vms", "3", "5"),
    ]
    assert (await node.call("AuditService/VerifyAudit", r.VerifyAuditRequest())).whole


async def test_guest_command_that_never_ran_is_not_ok(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    request = r.ExecInVmRequest(name="web1", command=("/no/such/program",))
    with pytest.raises(BlixardError) as caught:
        [item async for item in node.stream("VmService/ExecInVm", request)]
    found = await events(node, method="ExecInVm")
    assert [event.code for event in found] == ["attempted", caught.value.code.value]
    assert await events(node, method="ExecInVm", result="refused") == found[1:]


@pytest.mark.parametrize("typed", ["delete", "deletevm", "delete-vm"])
async def test_an_unknown_action_suggests_the_method(node: InProcessNode, typed: str) -> None:
    with pytest.raises(BlixardError, match=r"a valid example is DeleteVm$"):
        await events(node, method=typed)


async def test_the_vm_filter_accepts_a_resource_name(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    assert {event.resource for event in await events(node, vm="vm/web1")} == {"vm/web1"}
