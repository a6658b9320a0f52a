"""Defines `Principal`, the result of authentication and the input to authorization."""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.cluster import Role


class Principal(Value, frozen=True, omit_defaults=True):
    """An authenticated caller.

    - ``kind``: the authentication method. ``unix``: by the kernel, on a Unix socket; ``token``: an
      API token; ``certificate``: a client certificate that represents a token; ``link``: a browser
      session from a sign-in link that was created on a Unix socket; ``oidc``: a browser session
      from single sign-on; ``enrolment``: an enrolment token;
      ``node``: another node's certificate; ``local``: the daemon itself.
    - ``name``: the name of the user, token or node, or the enrolment token's ID.
    - ``role``: None for a caller that may only join.
    - ``tenants``: the tenants for which the caller may act, sorted. Empty means all.
    - ``token``: the ID of the token's record. Only the node that received the call knows the ID:
      `encode` omits it.
    - ``delegated``: whether the caller may also manage its tenants' tokens and read their audit
      records, as far as its role allows.
    """

    kind: Literal["unix", "token", "certificate", "link", "oidc", "enrolment", "node", "local"]
    name: str
    role: Role | None
    tenants: tuple[str, ...] = ()
    token: str = ""
    delegated: bool = False

    def describe(self) -> str:
        """Return the caller's name as used in errors, logs and audit records."""
        role = "" if self.role is None else f" ({self.role.value})"
        return f"{self.kind}:{self.name}{role}"

    def encode(self) -> bytes:
        """Encode the principal in MessagePack, for a call to another node on its behalf."""
        return msgspec.msgpack.encode(replace(self, token=""))
