"""Delegated tokens manage the tokens and read the audit log of their own tenants."""

from __future__ import annotations

import secrets
from collections import Counter
from pathlib import Path
from typing import Any

import msgspec
import pytest

from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import TokenRecord
from blixard.model.requests import policies as g
from blixard.schema.methods import BY_KEY, METHODS, Kind
from blixard.security import tokens
from blixard.security.policy import DELEGABLE
from blixard.security.principal import Principal
from blixard.services.access import delegation
from blixard.services.base.call import Call
from tests.services.two_nodes import pair
from tests.support.clusters.in_process_node import InProcessNode

CREATE, LIST = "TokenService/CreateToken", "TokenService/ListTokens"
REVOKE = "TokenService/RevokeToken"
DENIED = Code.PERMISSION_DENIED
DAY = 24 * 3600


async def create_token(
    node: InProcessNode, name: str, by: Principal | None = None, **fields: Any
) -> Principal:
    """Create a token as `by` (by default as root on the host), and return its principal."""
    text, stored = tokens.mint(secrets.token_bytes)
    request = r.CreateTokenRequest(
        id=stored.id,
        name=name,
        secret_sha256=stored.secret_sha256,
        **({"role": Role.ADMIN} | fields),
    )
    await call_as(node, CREATE, request, by or node.pipeline.unix_principal(0))
    return node.pipeline.authenticate(text)


async def call_as(node: InProcessNode, key: str, request: Any, by: Principal) -> Any:
    return await node.pipeline.unary(
        Call(method=BY_KEY[key], request=request, principal=by, transport="test")
    )


async def events(node: InProcessNode, by: Principal, **filters: Any) -> list[AuditEvent]:
    call = Call(
        method=BY_KEY["AuditService/ListAuditEvents"],
        request=r.ListAuditEventsRequest(**filters),
        principal=by,
        transport="test",
    )
    return [item.event async for item in node.pipeline.stream(call)]


async def token_names(node: InProcessNode, by: Principal) -> list[str]:
    return [token.name for token in (await call_as(node, LIST, r.ListTokensRequest(), by)).tokens]


async def refusal(call: Any) -> tuple[Code, str]:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value.code, caught.value.field


async def test_token_from_an_older_version_is_not_delegated(node: InProcessNode) -> None:
    """The record has the encoding of version 0.5.0, which has no `delegated` field."""
    text, stored = tokens.mint(secrets.token_bytes)
    record = TokenRecord(
        id=stored.id,
        name="old",
        role=Role.ADMIN,
        secret_sha256=stored.secret_sha256,
        created_at_ms=1,
        tenants=("acme",),
    )
    assert b"delegated" not in msgspec.msgpack.encode(record)
    assert (await node.propose(c.CreateToken(token=record))).code is None
    old = node.pipeline.authenticate(text)
    assert b"delegated" not in old.encode()
    tried = 0
    for method in METHODS:
        if method.permission not in {permission.value for permission in DELEGABLE}:
            continue
        tried += 1
        call = Call(method=method, request=method.request(), principal=old, transport="test")
        with pytest.raises(BlixardError, match="is a cluster-wide permission") as caught:
            if method.kind is Kind.SERVER_STREAM:
                await anext(node.pipeline.stream(call))
            await node.pipeline.unary(call)
        assert caught.value.code is DENIED
    assert tried == 7


async def test_cluster_wide_methods_are_not_delegated(node: InProcessNode) -> None:
    """These methods require the same permissions as the delegated methods."""
    lead = await create_token(node, "lead", tenants=("acme",), delegated=True)
    same_permission = {
        method.key
        for method in METHODS
        if method.permission in {permission.value for permission in DELEGABLE}
    }
    for key in same_permission - delegation.DELEGATED_METHODS:
        assert (await refusal(call_as(node, key, BY_KEY[key].request(), lead)))[0] is DENIED
    assert same_permission > delegation.DELEGATED_METHODS
    backup = call_as(node, "MemberService/BackupState", r.BackupStateRequest(), lead)
    assert (await refusal(backup))[0] is DENIED


async def test_delegated_token_creates_lists_and_revokes_tokens_of_its_tenant(
    node: InProcessNode,
) -> None:
    lead = await create_token(node, "lead", tenants=("acme",), delegated=True)
    lab = await create_token(node, "lab-ci", tenants=("lab",))
    await create_token(node, "both", tenants=("acme", "lab"))
    await create_token(node, "all")
    dev = await create_token(node, "dev", lead, role=Role.OPERATOR)
    assert (dev.role, dev.tenants, dev.delegated) == (Role.OPERATOR, ("acme",), False)
    assert await token_names(node, lead) == ["lead", "dev"]
    await call_as(node, REVOKE, r.RevokeTokenRequest(id=dev.token), lead)
    assert node.state.tokens[dev.token].revoked
    for other in (lab.token, "0" * 12):
        found = await refusal(call_as(node, REVOKE, r.RevokeTokenRequest(id=other), lead))
        assert found == (Code.NOT_FOUND, "id")


async def test_created_token_cannot_exceed_its_creator(node: InProcessNode) -> None:
    lead = await create_token(
        node, "lead", tenants=("acme", "web"), delegated=True, ttl_seconds=DAY
    )
    text = 'permit (principal == Caller::"token:pager", action, resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="pager", text=text))
    await create_token(node, "lab-ci", tenants=("lab",))
    acme: dict[str, Any] = {"tenants": ("acme",)}
    for name, fields, expected in (
        ("a", {"tenants": ("acme", "lab")}, (DENIED, "tenants")),
        ("a", {}, (Code.INVALID_ARGUMENT, "tenants")),
        ("a", acme | {"delegated": True}, (DENIED, "delegated")),
        ("a", acme | {"ttl_seconds": 2 * DAY}, (DENIED, "ttl_seconds")),
        ("pager", acme, (DENIED, "name")),
        ("lab-ci", acme, (Code.ALREADY_EXISTS, "name")),
    ):
        assert await refusal(create_token(node, name, lead, **fields)) == expected
    created = await create_token(node, "a", lead, **acme)
    expiries = [node.state.tokens[item.token].expires_at_ms for item in (lead, created)]
    assert expiries[0] == expiries[1] > 0, "the token inherits its creator's expiry"


async def test_delegated_token_cannot_create_or_revoke_a_higher_role(node: InProcessNode) -> None:
    """The limit holds even if a policy lets a lower role manage tokens."""
    policy = 'permit (principal, action in Action::"token.write", resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="own", text=policy))
    auditor = await create_token(
        node, "auditor", role=Role.AUDITOR, tenants=("acme",), delegated=True
    )
    admin = await create_token(node, "admin", tenants=("acme",))
    for role in (Role.ADMIN, Role.OPERATOR):
        assert await refusal(create_token(node, "a", auditor, role=role)) == (
            Code.PERMISSION_DENIED,
            "role",
        )
    found = await refusal(call_as(node, REVOKE, r.RevokeTokenRequest(id=admin.token), auditor))
    assert found == (DENIED, "role")
    assert (await create_token(node, "a", auditor, role=Role.VIEWER)).role is Role.VIEWER


async def test_created_token_outlives_its_creator_and_is_audited(node: InProcessNode) -> None:
    """A policy on the creator's name does not cover its tokens; a policy on the tenant does."""
    root = node.pipeline.unix_principal(0)
    lead = await create_token(node, "lead", tenants=("acme",), delegated=True)
    dev = await create_token(node, "dev", lead)
    await call_as(node, REVOKE, r.RevokeTokenRequest(id=lead.token), root)
    assert not node.state.tokens[dev.token].revoked
    (created,) = await events(node, root, principal="lead", method="CreateToken")
    assert "name=dev" in created.fields
    read_request = r.ListVmsRequest()
    for scope, is_denied in (
        ('principal == Caller::"token:lead", action, resource)', False),
        ('principal, action, resource) when { principal.tenants.contains("acme") }', True),
    ):
        text = f"forbid ({scope};"
        await call_as(
            node, "PolicyService/SetPolicy", g.SetPolicyRequest(name="a", text=text), root
        )
        if is_denied:
            assert (await refusal(call_as(node, "VmService/ListVms", read_request, dev)))[
                0
            ] is DENIED
        else:
            await call_as(node, "VmService/ListVms", read_request, dev)


async def test_delegation_works_through_any_node(node: InProcessNode, tmp_path: Path) -> None:
    """A forwarded call carries the delegation and its expiry to the node that handles it."""
    lead = await create_token(node, "lead", tenants=("acme",), delegated=True, ttl_seconds=DAY)
    lab = await create_token(node, "lab-ci", tenants=("lab",))
    await node.apply("ours", image="tiny:1", tenant="acme")
    async with pair(node, tmp_path / "n2") as both:
        text, stored = tokens.mint(secrets.token_bytes)
        request = r.CreateTokenRequest(
            id=stored.id, name="dev", role=Role.VIEWER, secret_sha256=stored.secret_sha256
        )
        await both.routers[2].unary(
            Call(method=BY_KEY[CREATE], request=request, principal=lead, transport="test")
        )
        created = node.state.tokens[node.pipeline.authenticate(text).token]
        assert (created.tenants, created.expires_at_ms > 0) == (("acme",), True)
        for number in (1, 2):
            read_request = r.GetVmStatusRequest(name="ours")
            call = Call(
                method=BY_KEY["VmService/GetVmStatus"],
                request=read_request,
                principal=lab,
                transport="test",
            )
            assert (await refusal(both.routers[number].unary(call)))[0] is Code.NOT_FOUND
        read = Call(
            method=BY_KEY["AuditService/ListAuditEvents"],
            request=r.ListAuditEventsRequest(result="refused"),
            principal=lead,
            transport="test",
        )
        found = [item.event async for item in both.routers[1].stream(read)]
        assert [(entry.node, entry.resource) for entry in found] == [
            ("n1", "vm/ours"),
            ("n2", "vm/ours"),
        ]


async def test_delegation_requires_tenants_and_a_suitable_role(node: InProcessNode) -> None:
    assert await refusal(create_token(node, "a", delegated=True)) == (
        Code.INVALID_ARGUMENT,
        "delegated",
    )
    operator = create_token(node, "a", delegated=True, tenants=("acme",), role=Role.OPERATOR)
    assert await refusal(operator) == (Code.INVALID_ARGUMENT, "role")


async def test_delegated_token_reads_only_the_audit_events_of_its_tenant(
    node: InProcessNode,
) -> None:
    auditor = await create_token(node, "aud", role=Role.AUDITOR, tenants=("acme",), delegated=True)
    lab = await create_token(node, "lab-ci", role=Role.OPERATOR, tenants=("lab",))
    await node.apply("ours", image="tiny:1", tenant="acme")
    await node.apply("theirs", image="tiny:1", tenant="lab")
    await node.apply("theirs", new_tenant="acme")
    await node.apply("theirs", new_tenant="lab")
    delete = r.DeleteVmRequest(name="ours", force=True)
    assert (await refusal(call_as(node, "VmService/DeleteVm", delete, lab)))[0] is Code.NOT_FOUND
    found = [
        (event.resource, event.fields, event.tenant, event.code)
        for event in await events(node, auditor)
    ]
    ok, fields = "ok", ("name=aud", "role=auditor", "tenant=acme", "delegated", "ttl_seconds=never")
    assert found == [
        (f"token/{auditor.token}", fields, "", ok),
        ("vm/ours", ("created",), "acme", ok),
        ("vm/theirs", ("tenant=acme",), "", ok),  # the previous tenant is hidden
        ("vm/theirs", ("tenant",), "acme", ok),  # the new tenant is hidden
        ("vm/ours", (), "acme", "permission_denied"),
    ]
    assert [event.principal for event in await events(node, auditor, result="refused")] == [
        "token:lab-ci (operator)"
    ]
    assert await events(node, auditor, vm="theirs", tenant="lab") == []
    verify = call_as(node, "AuditService/VerifyAudit", r.VerifyAuditRequest(), auditor)
    assert (await refusal(verify))[0] is DENIED


async def test_denied_reads_are_audited_and_repeats_are_aggregated(
    node: InProcessNode,
) -> None:
    root = node.pipeline.unix_principal(0)
    lab = await create_token(node, "lab-ci", role=Role.VIEWER, tenants=("lab",))
    await node.apply("ours", image="tiny:1", tenant="acme")
    for _ in range(50):
        read_request = call_as(
            node, "VmService/GetVmStatus", r.GetVmStatusRequest(name="ours"), lab
        )
        assert (await refusal(read_request))[0] is Code.NOT_FOUND
    await refusal(call_as(node, "VmService/ListVms", r.ListVmsRequest(tenant="acme"), lab))
    quota = g.GetTenantQuotaRequest(tenant="acme")
    await refusal(call_as(node, "QuotaService/GetTenantQuota", quota, lab))
    await refusal(call_as(node, "VmService/GetVmStatus", r.GetVmStatusRequest(name="none"), lab))
    found = await events(node, root, tenant="acme", result="refused")
    assert {item.principal for item in found} == {"token:lab-ci (viewer)"}
    counts: Counter[tuple[str, str]] = Counter()
    for item in found:
        counts[item.method, item.resource] += item.count
    assert counts == {
        ("QuotaService/GetTenantQuota", "quota/acme"): 1,
        ("VmService/GetVmStatus", "vm/ours"): 50,
        ("VmService/ListVms", "vm"): 1,
    }
    assert len(found) <= 4, "the first read, and one event for the repeats"


async def test_reads_within_the_own_tenant_are_not_audited_as_denied(node: InProcessNode) -> None:
    lab = await create_token(node, "lab-ci", role=Role.OPERATOR, tenants=("lab",))
    await node.apply("a", image="tiny:1", tenant="lab")
    await call_as(node, "VmService/GetVmStatus", r.GetVmStatusRequest(name="a"), lab)
    await call_as(node, "VmService/ListVms", r.ListVmsRequest(tenant="lab"), lab)
    assert await events(node, node.pipeline.unix_principal(0), result="refused") == []
