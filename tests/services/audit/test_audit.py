"""The events that a running node writes to its audit log, and who may read them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, WaitCondition
from blixard.transport.calls import observe_call
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode

SECRET = "#cloud-config\npassword: correct horse\n"
TOKEN = r.CreateTokenRequest(
    id="0123456789ab", name="ci", role=Role.VIEWER, secret_sha256="ab" * 32
)


async def events(node: InProcessNode, **filters: Any) -> list[AuditEvent]:
    request = r.ListAuditEventsRequest(**filters)
    items = [item async for item in node.stream("AuditService/ListAuditEvents", request)]
    return [item.event for item in items]


async def vm_events(node: InProcessNode) -> list[AuditEvent]:
    return await events(node, vm="web1")


async def verified(node: InProcessNode) -> r.VerifyAuditReply:
    reply: r.VerifyAuditReply = await node.call("AuditService/VerifyAudit", r.VerifyAuditRequest())
    return reply


async def test_each_change_is_recorded_with_its_principal_and_fields(node: InProcessNode) -> None:
    request_id = node.new_id()
    await node.apply(image="tiny", user_data=SECRET, role=Role.OPERATOR, request_id=request_id)
    await node.wait("web1", WaitCondition.DEFINED)
    await node.apply(memory_mib=64, state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    await node.apply(memory_mib=64, state=DesiredState.STARTED)  # changes nothing
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    found = await vm_events(node)
    assert [(item.method, item.fields, item.code) for item in found] == [
        ("VmService/ApplyVm", ("created",), "ok"),
        ("VmService/ApplyVm", ("memory_mib", "power=running"), "ok"),
        ("VmService/ApplyVm", ("deleted",), "ok"),
        ("remove_vm", (), "ok"),
    ]
    first, *_, last = found
    assert (first.principal, first.request_id) == ("token:the-operator (operator)", request_id)
    assert (last.principal, last.node, last.request_id) == ("local blixardd", "n1", "")
    assert all(item.index and item.at_ms for item in found)
    everything = await events(node)
    assert "horse" not in repr(everything)
    assert {item.resource for item in everything} >= {"image/tiny:1", "node/n1", "vm/web1"}
    assert [item.sequence for item in everything] == list(range(1, len(everything) + 1))
    assert (await verified(node)).whole


async def test_token_events_include_the_token_name(node: InProcessNode) -> None:
    await node.call("TokenService/CreateToken", TOKEN)
    await node.call("TokenService/RevokeToken", r.RevokeTokenRequest(id=TOKEN.id))
    found = [event for event in await events(node) if event.resource == f"token/{TOKEN.id}"]
    assert [(item.method, item.fields) for item in found] == [
        ("TokenService/CreateToken", ("name=ci", "role=viewer", "ttl_seconds=never")),
        ("TokenService/RevokeToken", ("revoked", "name=ci")),
    ]


async def test_repeated_request_is_recorded_once(node: InProcessNode) -> None:
    request_id = node.new_id()
    for _ in range(3):
        await node.apply(image="tiny", request_id=request_id)
    assert len(await vm_events(node)) == 1


async def test_since_filter_omits_older_events(node: InProcessNode) -> None:
    before = await events(node)
    node.clock_offset_ms = 60_000
    await node.apply(image="tiny")
    newer = await events(node, since_ms=before[-1].at_ms + 30_000)
    assert {item.resource for item in newer} == {"vm/web1"}
    assert await events(node, since_ms=before[-1].at_ms + 600_000) == []


async def test_caller_name_is_recorded(node: InProcessNode) -> None:
    call = node._call("TokenService/CreateToken", TOKEN)
    await node.pipeline.unary(replace(call, caller="AWX job 42"))
    assert (await events(node))[-1].caller == "AWX job 42"


@pytest.mark.parametrize("caller", ["x" * 129, "a\nb", "caf\u00e9", "\x1b[2J"])
async def test_invalid_caller_name_is_refused(node: InProcessNode, caller: str) -> None:
    before = await events(node)
    call = replace(node._call("TokenService/CreateToken", TOKEN), caller=caller)
    with pytest.raises(BlixardError) as caught:
        await node.pipeline.unary(call)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "caller")
    assert await events(node) == before


async def test_denied_changes_are_recorded_and_repeats_are_aggregated(node: InProcessNode) -> None:
    await events(node)  # flushes earlier events
    node.node._audit_writer._task.cancel()  # type: ignore[union-attr] # no flush in between
    for name in ("web1", "web1", "web1", "web2", "../../etc/\n"):
        with pytest.raises(BlixardError):
            await node.apply(name, image="tiny", role=Role.VIEWER)
    with pytest.raises(BlixardError):
        await node.call("TokenService/ListTokens", r.ListTokensRequest(), role=Role.VIEWER)
    denied = [event for event in await events(node) if event.chain == "denied"]
    assert [(item.resource, item.count) for item in denied] == [
        ("vm/web1", 3),
        ("vm/web2", 1),
        ("vm", 1),
    ]
    assert {item.principal for item in denied} == {"token:the-viewer (viewer)"}
    assert {item.code for item in denied} == {Code.PERMISSION_DENIED.value}
    assert (await verified(node)).whole


async def test_unauthenticated_changes_are_recorded(node: InProcessNode) -> None:
    for key in ("VmService/DeleteVm", "VmService/ListVms", "unknown"):
        with (
            pytest.raises(BlixardError),
            observe_call(
                lambda transport, key, code, _: node.pipeline.observe(transport, key, code),
                "http",
                key,
            ),
        ):
            raise BlixardError(Code.UNAUTHENTICATED, "the token is unknown here")
    denied = [event for event in await events(node) if event.chain == "denied"]
    assert [(item.principal, item.method, item.code) for item in denied] == [
        ("unauthenticated (http)", "VmService/DeleteVm", "unauthenticated")
    ]


@pytest.mark.parametrize("role", Role)
async def test_only_auditors_and_admins_may_read_the_log(node: InProcessNode, role: Role) -> None:
    async def read() -> None:
        request = r.ListAuditEventsRequest()
        assert [
            item async for item in node.stream("AuditService/ListAuditEvents", request, role=role)
        ]
        await node.call("AuditService/VerifyAudit", r.VerifyAuditRequest(), role=role)

    if role in {Role.ADMIN, Role.AUDITOR}:
        await read()
        return
    with pytest.raises(BlixardError) as caught:
        await read()
    assert caught.value.code is Code.PERMISSION_DENIED


async def test_tampering_is_reported_by_the_api(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await events(node)
    (path,) = (node.root / "audit").glob("changes-*.jsonl")
    path.write_bytes(path.read_bytes().replace(b"vm/web1", b"vm/web9"))
    reply = await verified(node)
    assert not reply.whole
    assert "was edited" in reply.chains[0].problem and reply.chains[1].problem == ""
    with pytest.raises(BlixardError, match="the audit log is corrupt"):
        await events(node)


async def test_chain_continues_across_restarts_and_snapshots(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    await node.start()
    await node.upload(CONTENT)
    await node.apply(image="tiny")
    await node.node.consensus.snapshot()
    before = await events(node)
    for number in range(3):
        await node.stop()
        await node.start()
        await node.apply(description=f"turn {number}")
        await node.node.consensus.snapshot()
    after = await events(node)
    assert after[: len(before)] == before
    assert [item.fields for item in after if item.resource == "vm/web1"][-3:] == [
        ("description",)
    ] * 3
    assert [item.sequence for item in after] == list(range(1, len(after) + 1))
    assert len({item.index for item in after}) == len(after)
    await node.stop()


async def test_removed_log_restarts_and_records_the_missing_entries(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    await node.start()
    await node.upload(CONTENT)
    await node.node.consensus.snapshot()
    await node.stop()
    (tmp_path / "audit").rename(tmp_path / "kept")
    await node.start()
    first = (await events(node))[0]
    assert (first.method, first.code) == ("lost", "unknown")
    assert first.resource.startswith("entries/1-")
    assert (await verified(node)).whole
    await node.stop()


async def test_snapshot_waits_for_the_audit_log(node: InProcessNode) -> None:
    """Otherwise a crash would lose the entries that are not yet in the audit log."""
    trail = node.node.audit
    node.node._audit_writer._task.cancel()  # type: ignore[union-attr]

    def full() -> None:
        raise OSError(28, "No space left on device")

    flush, trail.flush = trail.flush, full  # type: ignore[method-assign]
    await node.apply(image="tiny")
    with pytest.raises(BlixardError, match="No space left"):
        await node.node.consensus.snapshot()
    assert len(list(node.root.glob("raft/states/*.snapshot"))) == 1
    trail.flush = flush  # type: ignore[method-assign]
    await node.node.consensus.snapshot()
    assert len(list(node.root.glob("raft/states/*.snapshot"))) == 2
    assert len(await vm_events(node)) == 1
