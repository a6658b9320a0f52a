"""Single sign-on with a real daemon and a real OpenID Connect provider."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from msgspec.structs import replace

from blixard.client import Client
from blixard.config.loader import load
from blixard.config.settings import Oidc
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.security.oidc import Attempt
from blixard.services.access.oidc_provider import OidcProvider
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.security.oidc_provider import Provider, oidc_provider
from tests.support.security.sign_in import redeem, session_call, token_client

pytestmark = pytest.mark.slow

REDIRECT_URI = "https://blixard.example.com/ui/"


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Provider]:
    with oidc_provider(tmp_path_factory.mktemp("oidc")) as provider:
        provider.register(REDIRECT_URI)
        yield provider


@pytest.fixture(scope="module")
def daemon(provider: Provider) -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        daemon = DaemonProcess(root, settings=provider.settings)
        daemon.start()
        yield daemon
        daemon.close()


@pytest.fixture
def settings(provider: Provider) -> Oidc:
    return load(None, {}, provider.settings).settings.oidc


def response_for(daemon: DaemonProcess, provider: Provider, user: str) -> dict[str, str]:
    """Sign in at the provider, and return the request that finishes the attempt."""
    started = session_call(daemon, "oidc/start", {"redirect_uri": REDIRECT_URI})
    query = provider.sign_in(started["url"], user)
    return {"secret": started["secret"], "redirect_uri": REDIRECT_URI, "query": query}


def refusal(daemon: DaemonProcess, request: dict[str, str]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        session_call(daemon, "oidc/finish", request)
    return caught.value


@pytest.mark.parametrize(
    ("user", "role", "tenants"),
    [("alice", Role.ADMIN, ()), ("bob", Role.OPERATOR, ("acme", "shop"))],
)
def test_groups_determine_the_role_and_tenants(
    daemon: DaemonProcess, provider: Provider, user: str, role: Role, tenants: tuple[str, ...]
) -> None:
    assert session_call(daemon, "options") == {"oidc": {"label": "Example SSO"}}
    session = session_call(daemon, "oidc/finish", response_for(daemon, provider, user))
    with Client(daemon.endpoint) as local, token_client(daemon, session["token"]) as browser:
        listed = local.sessions()[-1]
        assert (listed.kind, listed.name) == ("oidc", f"{user}@example.com")
        assert (listed.role, listed.tenants) == (role, tenants)
        assert browser.list_vms() == ()
        *_, event = local.audit_events(principal=f"oidc:{user}@example.com")
        assert (event.method, event.resource) == ("create_session", f"session/{listed.id}")
        local.revoke_token(listed.id)
        with pytest.raises(BlixardError, match=f"session of {user}@example.com has been revoked"):
            browser.list_vms()


def test_unmapped_user_is_refused_and_audited(daemon: DaemonProcess, provider: Provider) -> None:
    error = refusal(daemon, response_for(daemon, provider, "carol"))
    assert (error.code, error.reason) == (Code.PERMISSION_DENIED, Reason.OIDC_USER_NOT_MAPPED)
    assert "reported the groups sales" in error.message
    with Client(daemon.endpoint) as local:
        (event,) = local.audit_events(principal="carol@example.com")
    assert (event.code, event.address) == ("permission_denied", "127.0.0.1")


@pytest.mark.parametrize(
    ("user", "message"), [("dave", "has not verified the address"), ("cancel", "access_denied")]
)
def test_user_whom_the_provider_does_not_vouch_for_is_refused(
    daemon: DaemonProcess, provider: Provider, user: str, message: str
) -> None:
    assert message in refusal(daemon, response_for(daemon, provider, user)).message


def test_replayed_response_is_refused(daemon: DaemonProcess, provider: Provider) -> None:
    request = response_for(daemon, provider, "alice")
    session_call(daemon, "oidc/finish", request)
    assert "was already used" in refusal(daemon, request).message


def test_response_is_bound_to_the_tab_that_started_the_attempt(
    daemon: DaemonProcess, provider: Provider
) -> None:
    mine, theirs = (response_for(daemon, provider, user) for user in ("bob", "alice"))
    for secret in (mine["secret"], ""):
        assert "this browser tab" in refusal(daemon, theirs | {"secret": secret}).message
    # With a matching state, PKCE still ties the code to the other tab.
    my_state, their_state = (Attempt(request["secret"]).state for request in (mine, theirs))
    stolen = theirs["query"].replace(their_state, my_state)
    assert "invalid_grant" in refusal(daemon, mine | {"query": stolen}).message


def test_response_of_another_issuer_is_refused(daemon: DaemonProcess, provider: Provider) -> None:
    request = response_for(daemon, provider, "alice")
    query = request["query"].replace("iss=https%3A%2F%2F127.0.0.1", "iss=https%3A%2F%2Fother")
    assert "does not come from the issuer" in refusal(daemon, request | {"query": query}).message


async def authenticate(client: OidcProvider, provider: Provider, **replacements: str) -> Any:
    """Sign alice in without a daemon. `replacements` change the authorization request."""
    attempt = Attempt("a" * 43)
    url = await client.authorization_url(attempt, REDIRECT_URI)
    for name, value in replacements.items():
        url = url.replace(dict(parse_qsl(urlsplit(url).query))[name], value)
    code = dict(parse_qsl(provider.sign_in(url, "alice")[1:]))["code"]
    return await client.authenticate(attempt, code, REDIRECT_URI)


async def test_expired_id_token_and_wrong_nonce_are_refused(
    provider: Provider, settings: Oidc
) -> None:
    assert (
        await authenticate(OidcProvider(settings, unix_ms), provider)
    ).name == "alice@example.com"
    with pytest.raises(BlixardError, match="ID token has expired"):
        await authenticate(OidcProvider(settings, lambda: unix_ms() + 86_400_000), provider)
    with pytest.raises(BlixardError, match="nonce"):
        await authenticate(OidcProvider(settings, unix_ms), provider, nonce="another")


async def test_rotated_signing_key_is_fetched(provider: Provider, settings: Oidc) -> None:
    client = OidcProvider(settings, unix_ms)
    await authenticate(client, provider)
    provider.register(REDIRECT_URI)  # also generates a new key
    assert (await authenticate(client, provider)).name == "alice@example.com"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda s: {"issuer": f"{s.issuer}/"}, "the two must be equal"),
        (lambda s: {"issuer": f"{s.issuer}/realm"}, "status 404"),
        (lambda s: {"ca_file": ""}, "set oidc.ca_file"),
        (lambda s: {"client_secret_file": ""}, "check oidc.client_id"),
        (lambda s: {"client_secret_file": f"{s.ca_file}.gone"}, "No such file"),
        (lambda s: {"user_claim": "upn"}, "oidc.user_claim"),
    ],
)
async def test_wrong_setting_is_named(
    provider: Provider, settings: Oidc, change: Any, message: str
) -> None:
    with pytest.raises(BlixardError, match=message):
        await authenticate(OidcProvider(replace(settings, **change(settings)), unix_ms), provider)


def test_provider_that_is_down_affects_only_single_sign_on(tmp_path: Path) -> None:
    with oidc_provider(tmp_path) as provider, scratch_directory() as root:
        provider.register(REDIRECT_URI)
        daemon = DaemonProcess(root, settings=provider.settings)
        try:
            daemon.start()
            session = session_call(daemon, "oidc/finish", response_for(daemon, provider, "alice"))
            unfinished = response_for(daemon, provider, "bob")
            assert doctor_finding(daemon, provider)["level"] == "ok"
            provider.stop()
            error = refusal(daemon, unfinished)
            assert (error.code, error.reason) == (
                Code.UNAVAILABLE,
                Reason.OIDC_PROVIDER_UNAVAILABLE,
            )
            assert "is unavailable" in doctor_finding(daemon, provider)["message"]
            with (
                token_client(daemon, session["token"]) as browser,
                Client(daemon.endpoint) as local,
            ):
                assert browser.list_vms() == ()
                assert redeem(daemon, local.create_sign_in_link().url)["token"]
        finally:
            daemon.close()


def doctor_finding(daemon: DaemonProcess, provider: Provider) -> dict[str, str]:
    settings = {**provider.settings, "vm.backend": "fake", "vm.libvirt_uri": "test:///default"}
    variables = {f"BLIXARD_{key.replace('.', '_').upper()}": text for key, text in settings.items()}
    arguments = ("doctor", "--no-probe", "--config", str(daemon.root / "none.toml"), "-o", "json")
    findings = json.loads(
        run_command(*arguments, BLIXARD_ENDPOINT=daemon.endpoint, **variables).stdout
    )
    return next(finding for finding in findings if finding["check"] == "oidc")
