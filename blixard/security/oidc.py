"""The checks of OpenID Connect's authorization code flow. Does no I/O.

joserfc verifies the ID token. The library is imported on first use, because most nodes never need
it.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

from blixard.model.errors import BlixardError, Code, Reason, invalid

CLOCK_TOLERANCE_SECONDS = 60
USER_NAME_MAX = 128

# Only public-key algorithms are accepted, not "none" or algorithms with a shared secret.
_ALGORITHMS = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA", "Ed25519"),
)
_SECRET_BYTES = 32
_SECRET = re.compile(r"[A-Za-z0-9_-]{43}")
_REDIRECT_URI = re.compile(r"https://[A-Za-z0-9.:\[\]_-]{1,260}(/[A-Za-z0-9._~-]{1,100}){0,10}/ui/")
_GROUPS_SHOWN = 10


class UnknownKeyError(Exception):
    """An ID token was signed with a key that is not in the known key set."""


class User(NamedTuple):
    """A user whom the provider has authenticated."""

    name: str
    groups: frozenset[str]


@dataclass(frozen=True)
class Attempt:
    """One sign-in attempt. Its values derive from a secret that only the browser tab stores.

    A node therefore stores nothing for an unauthenticated visitor, and any node can finish the
    attempt. If an attacker injects the provider's response into another browser, the sign-in fails,
    because that browser has a different secret.
    """

    secret: str = field(repr=False)

    @classmethod
    def new(cls, random_bytes: Callable[[int], bytes]) -> Attempt:
        """Return an attempt with a new secret."""
        return cls(_base64url(random_bytes(_SECRET_BYTES)))

    @property
    def state(self) -> str:
        """The value that ties the provider's response to the tab."""
        return self._derive("state")

    @property
    def nonce(self) -> str:
        """The value that ties the ID token to the tab."""
        return self._derive("nonce")

    @property
    def code_verifier(self) -> str:
        """The PKCE secret (RFC 7636), which ties the authorization code to the tab."""
        return self._derive("code_verifier")

    @property
    def code_challenge(self) -> str:
        """The PKCE challenge for the method S256."""
        return _base64url(hashlib.sha256(self.code_verifier.encode()).digest())

    def _derive(self, purpose: str) -> str:
        return _base64url(hmac.digest(self.secret.encode(), purpose.encode(), "sha256"))


def check_redirect_uri(uri: str) -> None:
    """Check the form of a redirect URI. The provider checks that the URI is registered."""
    if not _REDIRECT_URI.fullmatch(uri):
        raise invalid("redirect_uri", "must be the web UI's URL, such as https://node1:8001/ui/")


def code_in_response(query: str, attempt: Attempt, issuer: str) -> str:
    """Return the authorization code in the query with which the provider redirected the browser.

    :raises BlixardError: UNAUTHENTICATED if the response belongs to another attempt or issuer, or
        reports an error.
    """
    response = dict(parse_qsl(query.removeprefix("?")))
    if not _SECRET.fullmatch(attempt.secret) or not hmac.compare_digest(
        response.get("state", "").encode(), attempt.state.encode()
    ):
        raise response_error("the identity provider's response does not belong to this browser tab")
    if response.get("iss", issuer) != issuer:  # RFC 9207
        raise response_error(f"the response does not come from the issuer {issuer}")
    if "error" in response or not response.get("code"):
        raise response_error(
            f"the identity provider refused the sign-in ({provider_error(response)})"
        )
    return response["code"]


def verify_id_token(
    id_token: str, keys: Any, attempt: Attempt, *, issuer: str, client_id: str, now_seconds: int
) -> dict[str, Any]:
    """Verify an ID token (OpenID Connect Core, 3.1.3.7), and return its claims.

    :param keys: the provider's JSON Web Key Set.
    :raises UnknownKeyError: if `keys` lacks the token's key, as after a key rotation.
    :raises BlixardError: UNAUTHENTICATED.
    """
    from joserfc import errors, jwk, jws, jwt  # noqa: PLC0415 - see the module

    # Providers add header parameters of their own, which RFC 7515 says to ignore.
    registry = jws.JWSRegistry(algorithms=_ALGORITHMS, strict_check_header=False)
    expected = jwt.JWTClaimsRegistry(
        now=now_seconds,
        leeway=CLOCK_TOLERANCE_SECONDS,
        iss={"essential": True, "value": issuer},
        aud={"essential": True, "value": client_id},
        azp={"value": client_id},
        nonce={"essential": True, "value": attempt.nonce},
        sub={"essential": True},
        exp={"essential": True},
        iat={"essential": True},
    )
    try:
        claims = jwt.decode(id_token, jwk.KeySet.import_key_set(keys), registry=registry).claims
        expected.validate(claims)
    except errors.InvalidKeyIdError as error:
        raise UnknownKeyError from error
    except errors.ExpiredTokenError as error:
        raise response_error(
            "the ID token has expired: compare the clocks of the node and the identity provider"
        ) from error
    except (errors.JoseError, ValueError, TypeError, KeyError, AttributeError) as error:
        raise response_error(f"the ID token is not valid ({_shown(error)})") from error
    return claims


def claim(claims: Mapping[str, Any], name: str) -> Any:
    """Return a claim, or None.

    If no claim has exactly this name, a name such as ``a.b`` is read as a path into nested claims.
    """
    if name in claims:
        return claims[name]
    value: Any = claims
    for part in name.split("."):
        value = value.get(part) if isinstance(value, dict) else None
    return value


def user_of(claims: Mapping[str, Any], *, user_claim: str, groups_claim: str) -> User:
    """Return the user described by the claims, which must already be verified.

    :raises BlixardError: UNAUTHENTICATED if the name or the groups are unusable.
    """
    name, groups = claim(claims, user_claim), claim(claims, groups_claim)
    if not (isinstance(name, str) and name.isprintable() and 0 < len(name) <= USER_NAME_MAX):
        raise response_error(
            f"the identity provider sent no usable claim {user_claim!r}: check the settings "
            "oidc.user_claim and oidc.scopes"
        )
    # Reject an unverified email address. Policies and the audit log rely on the user's name, so
    # users must not be able to choose their names freely.
    if user_claim == "email" and claims.get("email_verified") in (False, "false"):
        raise response_error(
            f"the identity provider has not verified the address {name}: let the provider send "
            "email_verified as true (in Authentik, with a scope mapping), or set oidc.user_claim "
            "to another claim"
        )
    # OpenID Connect Core, 5.6.2. Entra ID sends this for a user with more than 200 groups.
    referenced = claims.get("_claim_names")
    if groups is None and isinstance(referenced, dict) and groups_claim in referenced:
        raise response_error(
            f"the identity provider sent only a reference to the claim {groups_claim!r}, probably "
            f"because {name} is in too many groups: let the provider send only this application's "
            "groups, or set oidc.groups_claim to a claim with application roles"
        )
    listed = groups if isinstance(groups, list) else [groups]
    return User(name, frozenset(group for group in listed if isinstance(group, str)))


def describe_groups(groups: Collection[str]) -> str:
    """Return a user's groups for an error message."""
    shown = ", ".join(_shown(group) for group in sorted(groups)[:_GROUPS_SHOWN])
    more = " and others" if len(groups) > _GROUPS_SHOWN else ""
    return f"the groups {shown}{more}" if groups else "no groups"


def provider_error(response: Mapping[str, Any]) -> str:
    """Return the text of an OAuth error response (RFC 6749, 5.2)."""
    parts = (response.get("error") or "no error code", response.get("error_description"))
    return ": ".join(_shown(part) for part in parts if part)


def response_error(message: str) -> BlixardError:
    """Return the error for a response of the provider that cannot be accepted."""
    return BlixardError(Code.UNAUTHENTICATED, message, reason=Reason.OIDC_RESPONSE_INVALID)


def _shown(value: object) -> str:
    return "".join(character for character in str(value)[:200] if character.isprintable())


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
