"""Requests and replies of TokenService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.cluster import Role, Token


class CreateTokenRequest(Value, frozen=True):
    """The caller generates `id` and the secret, and sends only the secret's SHA-256 (hex).

    `ttl_seconds` 0 means that the token does not expire. With `tenants` and `delegated`, the token
    may also access those tenants' tokens and audit records, as far as its role allows.

    With a `certificate_request` (PKCS #10, PEM), the reply contains a certificate. The private key
    then serves as the secret, and `secret_sha256` is the hash of the public key (DER).
    """

    id: str = ""
    name: str = ""
    role: Role | None = None
    ttl_seconds: int = 0
    secret_sha256: str = ""
    tenants: tuple[str, ...] = ()
    certificate_request: str = ""
    delegated: bool = False
    dry_run: bool = False


class ListTokensRequest(Value, frozen=True):
    pass


class ListTokensReply(Value, frozen=True):
    tokens: tuple[Token, ...] = ()


class RevokeTokenRequest(Value, frozen=True):
    id: str = ""


class TokenReply(Value, frozen=True):
    """`certificate` (PEM) is set if the request contained a certificate request.

    In a dry run, `notes` say what the token allows.
    """

    token: Token | None = None
    certificate: str = ""
    warnings: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


class WhoAmIRequest(Value, frozen=True):
    pass


class WhoAmIReply(Value, frozen=True):
    """The caller's identity. `kind` is how the caller authenticated, such as ``token``.

    Empty `tenants` mean all tenants, and `expires_at_ms` is 0 if the access does not expire.
    `permissions` follow from the caller's role and tenant restriction. `allowed` lists the methods,
    as ``Service/Method``, that both the role and the policies allow. The policies are evaluated
    without a specific resource, so the result for a given resource can differ. `node` answered the
    call.
    """

    kind: str = ""
    name: str = ""
    role: Role | None = None
    tenants: tuple[str, ...] = ()
    delegated: bool = False
    token_id: str = ""
    expires_at_ms: int = 0
    permissions: tuple[str, ...] = ()
    allowed: tuple[str, ...] = ()
    node: str = ""
    cluster_id: str = ""
    version: str = ""
    now_ms: int = 0
