"""Requests and replies for the browser sessions of the web UI."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.cluster import Role

LINK_SECONDS_DEFAULT = 60
LINK_SECONDS_MAX = 3600


class BrowserSession(Value, frozen=True):
    """A browser's session, or a sign-in link that has not been used yet (`unused_link`).

    `kind` and `name` identify the user in policies and in the audit log. `kind` is ``oidc`` after
    single sign-on, ``link`` for a link that was created on a Unix socket, and ``token`` or
    ``certificate`` for a link that was created with that kind of credential. RevokeToken with `id`
    ends the session.
    """

    id: str = ""
    kind: str = ""
    name: str = ""
    role: Role = Role.VIEWER
    tenants: tuple[str, ...] = ()
    created_at_ms: int = 0
    expires_at_ms: int = 0
    unused_link: bool = False


class CreateSignInLinkRequest(Value, frozen=True):
    """The caller generates `id` and the link's secret, and sends only the secret's SHA-256 (hex).

    `role` and `tenants` default to those of the caller, and cannot grant more access than the
    caller has. `valid_for_seconds` is the time within which the link must be opened; 0 means 60.
    """

    id: str = ""
    secret_sha256: str = ""
    role: Role | None = None
    tenants: tuple[str, ...] = ()
    valid_for_seconds: int = 0


class CreateSignInLinkReply(Value, frozen=True):
    """`node_url` is the web UI's URL on the answering node. `public_url` is the setting ui.url."""

    session: BrowserSession | None = None
    node_url: str = ""
    public_url: str = ""


class ListSessionsRequest(Value, frozen=True):
    pass


class ListSessionsReply(Value, frozen=True):
    sessions: tuple[BrowserSession, ...] = ()
