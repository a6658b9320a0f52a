"""The checks of an ID token, with tokens that a correct provider would never issue."""

from __future__ import annotations

import base64
import json
from typing import Any

import pytest
from joserfc import jwk, jwt

from blixard.model.errors import BlixardError, Reason
from blixard.security import oidc

NOW = 1_800_000_000
ATTEMPT = oidc.Attempt("s" * 43)
KEY, OTHER_KEY = (jwk.ECKey.generate_key("P-256", {"kid": "current"}) for _ in range(2))
SHARED_KEY = jwk.OctKey.generate_key(256, {"kid": "shared"})
KEYS = {"keys": [KEY.as_dict(private=False), SHARED_KEY.as_dict()]}
CLAIMS = {
    "iss": "https://idp.example",
    "aud": "blixard",
    "sub": "1",
    "nonce": ATTEMPT.nonce,
    "iat": NOW,
    "exp": NOW + 300,
}


def signed(key: Any = KEY, algorithm: str = "ES256", **changes: Any) -> str:
    claims = {name: value for name, value in (CLAIMS | changes).items() if value is not None}
    return jwt.encode({"alg": algorithm, "kid": key.kid}, claims, key)


def unsigned() -> str:
    parts = (json.dumps(part).encode() for part in ({"alg": "none", "kid": "current"}, CLAIMS))
    return "".join(base64.urlsafe_b64encode(part).decode().rstrip("=") + "." for part in parts)


def verify(id_token: str, keys: Any = KEYS) -> dict[str, Any]:
    return oidc.verify_id_token(
        id_token, keys, ATTEMPT, issuer="https://idp.example", client_id="blixard", now_seconds=NOW
    )


@pytest.mark.parametrize(
    "changes", [{}, {"aud": ["other", "blixard"], "azp": "blixard"}, {"iat": NOW + 30}], ids=str
)
def test_valid_token_is_accepted(changes: dict[str, Any]) -> None:
    assert verify(signed(**changes)) == CLAIMS | changes


INVALID = {
    "issuer": signed(iss="https://other.example"),
    "issuer in a list": signed(iss=["https://idp.example", "https://other.example"]),
    "audience": signed(aud="other"),
    "audience that contains the client ID": signed(aud="blixard-staging"),
    "authorized party": signed(aud=["other", "blixard"], azp="other"),
    "expired": signed(exp=NOW - 61),
    "issued in the future": signed(iat=NOW + 3600),
    "not valid yet": signed(nbf=NOW + 3600),
    "nonce": signed(nonce=oidc.Attempt("t" * 43).nonce),
    **{f"no {name}": signed(**{name: None}) for name in CLAIMS},
    "signature": signed(OTHER_KEY),
    "shared secret": signed(SHARED_KEY, "HS256"),
    "unsigned": unsigned(),
    "empty": "",
    "garbage": "a.b.c",
}


@pytest.mark.parametrize("case", INVALID)
def test_invalid_token_is_refused(case: str) -> None:
    with pytest.raises(BlixardError) as caught:
        verify(INVALID[case])
    assert caught.value.reason == Reason.OIDC_RESPONSE_INVALID


@pytest.mark.parametrize("keys", [{}, {"keys": 1}, {"keys": [{"kty": "EC"}]}], ids=str)
def test_malformed_key_set_is_refused(keys: Any) -> None:
    with pytest.raises(BlixardError):
        verify(signed(), keys)


def test_key_of_an_unknown_type_is_ignored() -> None:
    assert verify(signed(), {"keys": [{"kty": "future", "kid": "x"}, *KEYS["keys"]]}) == CLAIMS


@pytest.mark.parametrize(
    ("claims", "groups_claim", "groups"),
    [
        ({"groups": ["a", 1, "b"]}, "groups", {"a", "b"}),
        ({"groups": "ab"}, "groups", {"ab"}),
        ({}, "groups", set()),
        ({"realm_access": {"roles": ["a"]}}, "realm_access.roles", {"a"}),
        ({"https://example.com/groups": ["a"]}, "https://example.com/groups", {"a"}),
    ],
)
def test_groups(claims: dict[str, Any], groups_claim: str, groups: set[str]) -> None:
    user = oidc.user_of({"sub": "1", **claims}, user_claim="sub", groups_claim=groups_claim)
    assert user.groups == groups


@pytest.mark.parametrize(
    ("claims", "remedy"),
    [
        ({"email_verified": False}, "scope mapping.*oidc.user_claim"),
        ({"_claim_names": {"groups": "src1"}}, "too many groups.*oidc.groups_claim"),
    ],
    ids=["authentik", "entra"],
)
def test_refusal_names_a_remedy_that_works(claims: dict[str, Any], remedy: str) -> None:
    claims = {"email": "a@example.com", "oid": "1", "roles": ["admins"], **claims}
    with pytest.raises(BlixardError, match=remedy):
        oidc.user_of(claims, user_claim="email", groups_claim="groups")
    assert oidc.user_of(claims, user_claim="oid", groups_claim="roles").groups == {"admins"}


@pytest.mark.parametrize("name", [None, "", 7, "a\nb", "a" * 129], ids=repr)
def test_unusable_name_is_refused(name: Any) -> None:
    with pytest.raises(BlixardError, match="no usable claim"):
        oidc.user_of({"email": name}, user_claim="email", groups_claim="groups")


@pytest.mark.parametrize(
    "uri", ["", "http://n1/ui/", "https://n1/", "https://u@n1/ui/", "https://n1/ui/?x=/ui/"]
)
def test_redirect_uri_must_be_the_page(uri: str) -> None:
    oidc.check_redirect_uri("https://[::1]:8001/behind/proxy/ui/")
    with pytest.raises(BlixardError):
        oidc.check_redirect_uri(uri)
