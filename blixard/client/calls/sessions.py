"""Client methods for the browser sessions of the web UI."""

from __future__ import annotations

import re
import secrets
from abc import abstractmethod
from collections.abc import Sequence

from blixard.client.address import Address
from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import invalid
from blixard.security import tokens

_HTTPS_URL = re.compile(r"https://[^\s/?#@]+(/[^\s?#]*)?")


class SignInLink(Value, frozen=True):
    """A one-time link, and the session that it opens. Treat `url` like a password."""

    url: str
    session: r.BrowserSession


class SessionCalls(Calls):
    """AsyncClient's methods for sign-in links and sessions."""

    @property
    @abstractmethod
    def addresses(self) -> Sequence[Address]:
        """The client's endpoints, which AsyncClient provides."""

    async def create_sign_in_link(
        self,
        *,
        role: Role | None = None,
        tenants: Sequence[str] = (),
        valid_for_seconds: int = 0,
        url: str = "",
    ) -> SignInLink:
        """Create a link that signs one browser in to the web UI.

        `role` and `tenants` give the session less access than the caller has. `valid_for_seconds` 0
        means 60. `url` is where the browser reaches a node. It defaults to the first of these that
        exists: the setting ui.url, the client's endpoint (if there is only one and it uses HTTPS),
        and the node's own address.
        """
        if url and not _HTTPS_URL.fullmatch(url):
            raise invalid("url", "expected an https URL, such as https://node1:8001")
        code, stored = tokens.mint_link_code(secrets.token_bytes)
        request = r.CreateSignInLinkRequest(
            id=stored.id,
            secret_sha256=stored.secret_sha256,
            role=role,
            tenants=tuple(tenants),
            valid_for_seconds=valid_for_seconds,
        )
        reply = await self._unary(request, r.CreateSignInLinkReply)
        base = url or reply.public_url or self._https_endpoint() or reply.node_url
        # The secret sign-in code is in the URL's fragment, which browsers never send to a server or
        # proxy.
        link = f"{base.rstrip('/').removesuffix('/ui')}/ui/#/sign-in?code={code}"
        return SignInLink(url=link, session=present(reply.session, "session"))

    async def sessions(self) -> tuple[r.BrowserSession, ...]:
        """List the active browser sessions and unused links.

        To end a session, pass its ID to `revoke_token`.
        """
        return (await self._unary(r.ListSessionsRequest(), r.ListSessionsReply)).sessions

    def _https_endpoint(self) -> str:
        first, *others = self.addresses
        return str(first) if first.scheme == "https" and not others else ""
