"""Signing in to the web UI with a link, against real daemons."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from blixard.client import Client
from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.requests import CreateSignInLinkRequest
from blixard.model.syntax.request_id import RANDOM_BYTES
from blixard.model.syntax.request_id import new as new_request_id
from blixard.schema.methods import BY_KEY
from blixard.services.access.sign_in import FAILURES_AT_ONCE
from tests.support.clusters.daemons import Cluster
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.security.sign_in import redeem, session_call, token_client

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        daemon = DaemonProcess(root)
        daemon.start()
        yield daemon
        daemon.close()


@pytest.fixture(scope="module")
def local(daemon: DaemonProcess) -> Iterator[Client]:
    with Client(daemon.endpoint, on_warning=lambda _: None) as client:
        yield client


def test_link_from_the_command_signs_in_once_and_sign_out_ends_the_session(
    daemon: DaemonProcess, local: Client
) -> None:
    since_ms = time.time_ns() // 1_000_000
    printed = run_command("ui", BLIXARD_ENDPOINT=daemon.endpoint)
    link = printed.stdout.strip()
    assert link.startswith(f"{daemon.https_endpoint}/ui/#/sign-in?code=blxs_"), printed.stderr
    unused = local.sessions()[-1]
    assert (unused.unused_link, unused.expires_at_ms - unused.created_at_ms) == (True, 60_000)

    session = redeem(daemon, link)
    assert round((session["expires_at_ms"] - unused.created_at_ms) / HOUR_MS) == 12
    with pytest.raises(BlixardError, match="already used") as caught:
        redeem(daemon, link)
    assert caught.value.reason == Reason.SIGN_IN_LINK_INVALID
    listed = run_command("token", "sessions", BLIXARD_ENDPOINT=daemon.endpoint).stdout
    assert f"{unused.id}  link:{session['name']}" in listed
    assert unused.id not in {token.id for token in local.tokens()}

    with token_client(daemon, session["token"]) as browser:
        browser.create_volume("data", 1)
        assert session_call(daemon, "end", {}, token=session["token"]) == {"revoked": True}
        with pytest.raises(BlixardError) as caught:
            browser.list_vms()
    assert caught.value.code is Code.UNAUTHENTICATED

    user = f"link:{session['name']} (admin)"
    events = [
        event for event in local.audit_events(since_ms=since_ms) if "session" in event.resource
    ]
    assert {(event.method, event.principal, event.code, event.address) for event in events} == {
        ("SessionService/CreateSignInLink", f"unix:{session['name']} (admin)", "ok", ""),
        ("redeem_sign_in_link", user, "ok", "127.0.0.1"),
        ("redeem_sign_in_link", "unauthenticated (http)", "unauthenticated", "127.0.0.1"),
        ("end_session", user, "ok", "127.0.0.1"),
    }
    assert link[-43:] not in daemon.log


def test_repeated_request_id_creates_one_link(local: Client) -> None:
    request = CreateSignInLinkRequest(id="0123456789ab", secret_sha256="ab" * 32)
    method = BY_KEY["SessionService/CreateSignInLink"]
    request_id = new_request_id(time.time_ns() // 1_000_000, os.urandom(RANDOM_BYTES))
    first, again = (local.call(method, request, request_id=request_id) for _ in range(2))
    assert first == again
    with pytest.raises(BlixardError, match="already exists"):
        local.call(method, request)


def test_code_is_not_a_token(daemon: DaemonProcess, local: Client) -> None:
    link = local.create_sign_in_link().url
    disguised = link.partition("?code=")[2].replace("blxs_", "blx_")
    with token_client(daemon, disguised) as client:
        with pytest.raises(BlixardError, match="unknown"):
            client.list_vms()
        redeem(daemon, link)
        with pytest.raises(BlixardError, match="unknown"):
            client.list_vms()


def test_expired_link_is_refused(daemon: DaemonProcess, local: Client) -> None:
    link = local.create_sign_in_link(valid_for_seconds=1)
    time.sleep(max(0, link.session.expires_at_ms / 1000 - time.time()) + 0.1)
    with pytest.raises(BlixardError, match="has expired"):
        redeem(daemon, link.url)
    with pytest.raises(BlixardError, match="3600") as caught:
        local.create_sign_in_link(valid_for_seconds=3601)
    assert caught.value.field == "valid_for_seconds"


def test_role_and_tenant_narrow_the_session(daemon: DaemonProcess) -> None:
    arguments = ("ui", "--role", "viewer", "--tenant", "acme", "--url", "https://bx.example/ui/")
    link = json.loads(
        run_command(*arguments, "-o", "json", BLIXARD_ENDPOINT=daemon.endpoint).stdout
    )
    assert link["url"].startswith("https://bx.example/ui/#/")
    with token_client(daemon, redeem(daemon, link["url"])["token"]) as browser:
        assert browser.volumes() == ()
        with pytest.raises(BlixardError, match=r"\(viewer\) lacks"):
            browser.create_volume("more", 1)


@pytest.mark.parametrize(
    "wider", [{"role": Role.ADMIN}, {"role": Role.AUDITOR}, {"tenants": ("acme", "other")}], ids=str
)
def test_link_never_has_more_access_than_its_creator(
    daemon: DaemonProcess, local: Client, wider: dict[str, Any]
) -> None:
    token = local.create_token(f"narrow {wider}", Role.OPERATOR, tenants=("acme",))
    with token_client(daemon, token) as client:
        assert client.create_sign_in_link().session.tenants == ("acme",)
        with pytest.raises(BlixardError) as caught:
            client.create_sign_in_link(**wider)
    assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, *wider)


def test_session_ends_with_its_token_and_cannot_extend_itself(
    daemon: DaemonProcess, local: Client
) -> None:
    token = local.create_token("temp", Role.VIEWER, ttl_seconds=3600)
    (record,) = (found for found in local.tokens() if found.name == "temp")
    with token_client(daemon, token) as client:
        session = redeem(daemon, client.create_sign_in_link().url)
        unused = client.create_sign_in_link().url
    assert session["expires_at_ms"] == record.expires_at_ms
    assert session_call(daemon, "end", {}, token=token) == {"revoked": False}
    with token_client(daemon, session["token"]) as browser:
        with pytest.raises(BlixardError, match="cannot create sign-in links"):
            browser.create_sign_in_link()
        local.revoke_token(record.id)
        for attempt in (browser.list_vms, lambda: redeem(daemon, unused)):
            with pytest.raises(BlixardError) as caught:
                attempt()
            assert caught.value.code is Code.UNAUTHENTICATED


def test_policies_apply_to_sessions(daemon: DaemonProcess, local: Client) -> None:
    forbid = 'forbid (principal == Caller::"{}", action == Action::"VmService/ListVms", resource);'
    own_link = local.create_sign_in_link()
    callers = ("token:contractor", f"link:{own_link.session.name}")
    with token_client(daemon, local.create_token("contractor", Role.OPERATOR)) as client:
        assert not local.set_policy("hide", "\n".join(map(forbid.format, callers))).warnings
        try:
            for link in (client.create_sign_in_link(), own_link):
                with (
                    token_client(daemon, redeem(daemon, link.url)["token"]) as browser,
                    pytest.raises(BlixardError, match="by policy hide"),
                ):
                    browser.list_vms()
            with pytest.raises(BlixardError, match="must keep its role"):
                client.create_sign_in_link(role=Role.VIEWER)
        finally:
            local.delete_policy("hide")


def test_failed_attempts_are_limited_by_address(daemon: DaemonProcess, local: Client) -> None:
    for _ in range(FAILURES_AT_ONCE + 1):  # attempts that succeed do not count
        redeem(daemon, local.create_sign_in_link().url, source="127.0.0.9")
    link = local.create_sign_in_link().url
    reasons: list[str] = []
    while Reason.SIGN_IN_RATE_LIMITED not in reasons:
        with pytest.raises(BlixardError) as caught:
            redeem(daemon, link[:-43] + "x" * 43, source="127.0.0.9")
        reasons.append(caught.value.reason)
        assert len(reasons) < 1000
    assert len(reasons) > FAILURES_AT_ONCE
    assert redeem(daemon, link, source="127.0.0.10")["token"]


def test_single_sign_on_is_off_by_default(daemon: DaemonProcess) -> None:
    assert session_call(daemon, "options") == {"oidc": None}
    with pytest.raises(BlixardError, match=r"set oidc\.issuer"):
        session_call(daemon, "oidc/start", {"redirect_uri": "https://n1:8001/ui/"})


@pytest.mark.slow
async def test_link_works_on_any_node_but_only_once_in_the_cluster() -> None:
    with scratch_directory() as root:
        async with Cluster(root, settings={"ui.url": "https://bx.example"}) as cluster:
            follower = min(set(cluster.names) - {await cluster.leader()})
            async with AsyncClient(cluster.endpoint(follower)) as client:
                link = (await client.create_sign_in_link()).url
            assert link.startswith("https://bx.example/ui/#/")
            daemons = list(cluster.daemons.values())
            attempts = (asyncio.to_thread(redeem, daemon, link) for daemon in daemons)
            results = await asyncio.gather(*attempts, return_exceptions=True)
            (session,) = (result for result in results if isinstance(result, dict))
            reasons = [result.reason for result in results if isinstance(result, BlixardError)]
            assert reasons == [Reason.SIGN_IN_LINK_INVALID] * 2
            winner = daemons[results.index(session)]
            ended = await asyncio.to_thread(session_call, winner, "end", {}, token=session["token"])
            assert ended == {"revoked": True}


def test_pasted_token_becomes_a_session_that_ends_alone_or_with_the_token(
    daemon: DaemonProcess, local: Client
) -> None:
    token = local.create_token("pasted", Role.VIEWER)
    first, second = (session_call(daemon, "token", {}, token=token)["token"] for _ in range(2))
    listed = [session for session in local.sessions() if session.name == "pasted"]
    assert [(session.kind, session.role) for session in listed] == [("token", Role.VIEWER)] * 2
    for refused, error in ((first, "could then extend itself"), ("blx_wrong", "token")):
        with pytest.raises(BlixardError, match=error):
            session_call(daemon, "token", {}, token=refused, source="127.0.0.11")

    def is_valid(bearer: str) -> bool:
        with token_client(daemon, bearer) as client, suppress(BlixardError):
            client.list_vms()
            return True
        return False

    assert session_call(daemon, "end", {}, token=first) == {"revoked": True}
    assert [is_valid(bearer) for bearer in (first, second, token)] == [False, True, True]
    local.revoke_token(next(each.id for each in local.tokens() if each.name == "pasted"))
    assert not is_valid(second)
