"""A team's own tokens and audit log: by a delegated token, and by none that was made before."""

from __future__ import annotations

import secrets
from collections import Counter
from pathlib import Path
from typing import Any

import msgspec
import pytest

from blixard.model import command as c
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.record import TokenRecord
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


async def make(
    node: InProcessNode, name: str, by: Principal | None = None, **fields: Any
) -> Principal:
    """Whoever calls with a new token, which an admin on the host makes, or `by`."""
    text, stored = tokens.mint(secrets.token_bytes)
    request = r.CreateTokenRequest(
        id=stored.id,
        name=name,
        secret_sha256=stored.secret_sha256,
        **({"role": Role.ADMIN} | fields),
    )
    await ask(node, CREATE, request, by or node.pipeline.unix_principal(0))
    return node.pipeline.authenticate(text)


async def ask(node: InProcessNode, key: str, request: Any, by: Principal) -> Any:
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


async def listed(node: InProcessNode, by: Principal) -> list[str]:
    return [one.name for one in (await ask(node, LIST, r.ListTokensRequest(), by)).tokens]


async def refusal(what: Any) -> tuple[Code, str]:
    with pytest.raises(BlixardError) as caught:
        await what
    return caught.value.code, caught.value.field


async def test_a_token_that_was_made_before_gains_nothing(node: InProcessNode) -> None:
    """Its record has the bytes that 0.5.0 wrote: no word of delegation."""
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
        if method.permission not in {right.value for right in DELEGABLE}:
            continue
        tried += 1
        call = Call(method=method, request=method.request(), principal=old, transport="test")
        with pytest.raises(BlixardError, match="concerns the whole cluster") as caught:
            if method.kind is Kind.SERVER_STREAM:
                await anext(node.pipeline.stream(call))
            await node.pipeline.unary(call)
        assert caught.value.code is DENIED
    assert tried == 6


async def test_what_is_the_clusters_is_not_delegated(node: InProcessNode) -> None:
    """Though it takes the same rights as what is."""
    lead = await make(node, "lead", tenants=("acme",), delegated=True)
    rest = {one.key for one in METHODS if one.permission in {right.value for right in DELEGABLE}}
    for key in rest - delegation.DELEGATED_METHODS:
        assert (await refusal(ask(node, key, BY_KEY[key].request(), lead)))[0] is DENIED
    assert rest > delegation.DELEGATED_METHODS
    backup = ask(node, "MemberService/BackupState", r.BackupStateRequest(), lead)
    assert (await refusal(backup))[0] is DENIED


async def test_a_team_makes_lists_and_revokes_its_own(node: InProcessNode) -> None:
    lead = await make(node, "lead", tenants=("acme",), delegated=True)
    lab = await make(node, "lab-ci", tenants=("lab",))
    await make(node, "both", tenants=("acme", "lab"))
    await make(node, "all")
    dev = await make(node, "dev", lead, role=Role.OPERATOR)
    assert (dev.role, dev.tenants, dev.delegated) == (Role.OPERATOR, ("acme",), False)
    assert await listed(node, lead) == ["lead", "dev"]
    await ask(node, REVOKE, r.RevokeTokenRequest(id=dev.token), lead)
    assert node.state.tokens[dev.token].revoked
    for other in (lab.token, "0" * 12):
        found = await refusal(ask(node, REVOKE, r.RevokeTokenRequest(id=other), lead))
        assert found == (Code.NOT_FOUND, "id")


async def test_what_it_makes_reaches_no_further(node: InProcessNode) -> None:
    lead = await make(node, "lead", tenants=("acme", "web"), delegated=True, ttl_seconds=DAY)
    text = 'permit (principal == Caller::"token:pager", action, resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="pager", text=text))
    await make(node, "lab-ci", tenants=("lab",))
    acme: dict[str, Any] = {"tenants": ("acme",)}
    for name, fields, expected in (
        ("a", {"tenants": ("acme", "lab")}, (DENIED, "tenants")),
        ("a", {}, (Code.INVALID_ARGUMENT, "tenants")),
        ("a", acme | {"delegated": True}, (DENIED, "delegated")),
        ("a", acme | {"ttl_seconds": 2 * DAY}, (DENIED, "ttl_seconds")),
        ("pager", acme, (DENIED, "name")),
        ("lab-ci", acme, (Code.ALREADY_EXISTS, "name")),
    ):
        assert await refusal(make(node, name, lead, **fields)) == expected
    made = await make(node, "a", lead, **acme)
    ends = [node.state.tokens[one.token].expires_at_ms for one in (lead, made)]
    assert ends[0] == ends[1] > 0, "without an end of its own it has its maker's"


async def test_its_own_role_is_the_most_it_gives_and_takes(node: InProcessNode) -> None:
    """A policy may let an operator make tokens: an admin's is beyond it."""
    rights = 'permit (principal, action in Action::"token.write", resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="own", text=rights))
    auditor = await make(node, "auditor", role=Role.AUDITOR, tenants=("acme",), delegated=True)
    admin = await make(node, "admin", tenants=("acme",))
    for role in (Role.ADMIN, Role.OPERATOR):
        assert await refusal(make(node, "a", auditor, role=role)) == (
            Code.PERMISSION_DENIED,
            "role",
        )
    found = await refusal(ask(node, REVOKE, r.RevokeTokenRequest(id=admin.token), auditor))
    assert found == (DENIED, "role")
    assert (await make(node, "a", auditor, role=Role.VIEWER)).role is Role.VIEWER


async def test_what_it_has_made_outlives_it_and_is_known(node: InProcessNode) -> None:
    """A policy on the maker's name leaves out what it makes; one on the tenant does not."""
    root = node.pipeline.unix_principal(0)
    lead = await make(node, "lead", tenants=("acme",), delegated=True)
    dev = await make(node, "dev", lead)
    await ask(node, REVOKE, r.RevokeTokenRequest(id=lead.token), root)
    assert not node.state.tokens[dev.token].revoked
    (made,) = await events(node, root, principal="lead", method="CreateToken")
    assert "name=dev" in made.fields
    look = r.ListVmsRequest()
    for whom, bound in (
        ('principal == Caller::"token:lead", action, resource)', False),
        ('principal, action, resource) when { principal.tenants.contains("acme") }', True),
    ):
        text = f"forbid ({whom};"
        await ask(node, "PolicyService/SetPolicy", g.SetPolicyRequest(name="a", text=text), root)
        if bound:
            assert (await refusal(ask(node, "VmService/ListVms", look, dev)))[0] is DENIED
        else:
            await ask(node, "VmService/ListVms", look, dev)


async def test_any_node_will_do(node: InProcessNode, tmp_path: Path) -> None:
    """What is delegated, and until when, is known to the node that decides."""
    lead = await make(node, "lead", tenants=("acme",), delegated=True, ttl_seconds=DAY)
    lab = await make(node, "lab-ci", tenants=("lab",))
    await node.apply("ours", image="tiny:1", tenant="acme")
    async with pair(node, tmp_path / "n2") as both:
        text, stored = tokens.mint(secrets.token_bytes)
        request = r.CreateTokenRequest(
            id=stored.id, name="dev", role=Role.VIEWER, secret_sha256=stored.secret_sha256
        )
        await both.routers[2].unary(
            Call(method=BY_KEY[CREATE], request=request, principal=lead, transport="test")
        )
        made = node.state.tokens[node.pipeline.authenticate(text).token]
        assert (made.tenants, made.expires_at_ms > 0) == (("acme",), True)
        for number in (1, 2):
            look = r.GetVmStatusRequest(name="ours")
            call = Call(
                method=BY_KEY["VmService/GetVmStatus"],
                request=look,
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
        assert [(one.node, one.resource) for one in found] == [("n1", "vm/ours"), ("n2", "vm/ours")]


async def test_a_delegation_has_to_mean_something(node: InProcessNode) -> None:
    assert await refusal(make(node, "a", delegated=True)) == (Code.INVALID_ARGUMENT, "delegated")
    operator = make(node, "a", delegated=True, tenants=("acme",), role=Role.OPERATOR)
    assert await refusal(operator) == (Code.INVALID_ARGUMENT, "role")


async def test_a_team_reads_its_own_part_of_the_log(node: InProcessNode) -> None:
    auditor = await make(node, "aud", role=Role.AUDITOR, tenants=("acme",), delegated=True)
    lab = await make(node, "lab-ci", role=Role.OPERATOR, tenants=("lab",))
    await node.apply("ours", image="tiny:1", tenant="acme")
    await node.apply("theirs", image="tiny:1", tenant="lab")
    await node.apply("theirs", new_tenant="acme")
    await node.apply("theirs", new_tenant="lab")
    gone = r.DeleteVmRequest(name="ours", force=True)
    assert (await refusal(ask(node, "VmService/DeleteVm", gone, lab)))[0] is Code.NOT_FOUND
    found = [
        (one.resource, one.fields, one.tenant, one.code) for one in await events(node, auditor)
    ]
    ok, fields = "ok", ("name=aud", "role=auditor", "tenant=acme", "delegated", "ttl_seconds=never")
    assert found == [
        (f"token/{auditor.token}", fields, "", ok),
        ("vm/ours", ("created",), "acme", ok),
        ("vm/theirs", ("tenant=acme",), "", ok),  # not from whom
        ("vm/theirs", ("tenant",), "acme", ok),  # nor to whom
        ("vm/ours", (), "acme", "permission_denied"),
    ]
    assert [one.principal for one in await events(node, auditor, result="refused")] == [
        "token:lab-ci (operator)"
    ]
    assert await events(node, auditor, vm="theirs", tenant="lab") == []
    verify = ask(node, "AuditService/VerifyAudit", r.VerifyAuditRequest(), auditor)
    assert (await refusal(verify))[0] is DENIED


async def test_looks_at_anothers_things_are_in_the_log_and_a_loop_is_counted(
    node: InProcessNode,
) -> None:
    root = node.pipeline.unix_principal(0)
    lab = await make(node, "lab-ci", role=Role.VIEWER, tenants=("lab",))
    await node.apply("ours", image="tiny:1", tenant="acme")
    for _ in range(50):
        look = ask(node, "VmService/GetVmStatus", r.GetVmStatusRequest(name="ours"), lab)
        assert (await refusal(look))[0] is Code.NOT_FOUND
    await refusal(ask(node, "VmService/ListVms", r.ListVmsRequest(tenant="acme"), lab))
    quota = g.GetTenantQuotaRequest(tenant="acme")
    await refusal(ask(node, "QuotaService/GetTenantQuota", quota, lab))
    await refusal(ask(node, "VmService/GetVmStatus", r.GetVmStatusRequest(name="none"), lab))
    found = await events(node, root, tenant="acme", result="refused")
    assert {one.principal for one in found} == {"token:lab-ci (viewer)"}
    counts: Counter[tuple[str, str]] = Counter()
    for one in found:
        counts[one.method, one.resource] += one.count
    assert counts == {
        ("QuotaService/GetTenantQuota", "quota/acme"): 1,
        ("VmService/GetVmStatus", "vm/ours"): 50,
        ("VmService/ListVms", "vm"): 1,
    }
    assert len(found) <= 4, "the first one, and the rest"


async def test_what_a_team_sees_of_its_own_is_no_attempt(node: InProcessNode) -> None:
    lab = await make(node, "lab-ci", role=Role.OPERATOR, tenants=("lab",))
    await node.apply("a", image="tiny:1", tenant="lab")
    await ask(node, "VmService/GetVmStatus", r.GetVmStatusRequest(name="a"), lab)
    await ask(node, "VmService/ListVms", r.ListVmsRequest(tenant="lab"), lab)
    assert await events(node, node.pipeline.unix_principal(0), result="refused") == []


async def test_members_that_know_no_teams_are_sent_none(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.apply("ours", image="tiny:1", tenant="acme")
    monkeypatch.setattr("blixard.model.command.TEAMS_LEVEL", 99)
    for attempt in (
        make(node, "lead", tenants=("acme",), delegated=True),
        node.apply("ours", new_tenant="lab"),
    ):
        with pytest.raises(BlixardError, match="not all members know feature level 99"):
            await attempt
