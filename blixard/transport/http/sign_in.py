"""Serves the paths under ``/session/``, with which a user signs in to the web UI and signs out.

The session token is not stored in a cookie, so the browser never sends the token automatically.
Another site therefore cannot make requests with the user's session (cross-site request forgery).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import NamedTuple

import msgspec
from aiohttp import web

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.security.principal import Principal
from blixard.services.access.sign_in import NewSession, SignIn
from blixard.transport.http.body import read_request
from blixard.transport.http.replies import MethodNotAllowedError, plain_response
from blixard.transport.limits import Limits

_REQUEST_BYTES_MAX = 16 * 1024


class OidcOption(Value, frozen=True):
    """`label` is the name of the identity provider, which the sign-in button shows."""

    label: str


class SignInOptions(Value, frozen=True):
    """`oidc` is null unless single sign-on is configured."""

    oidc: OidcOption | None


class RedeemLinkRequest(Value, frozen=True):
    """`code` is the code in a link from ``blixard ui``."""

    code: str = ""


class StartOidcRequest(Value, frozen=True):
    """`redirect_uri` is the web UI's URL, to which the provider sends the browser back."""

    redirect_uri: str = ""


class StartOidcReply(Value, frozen=True):
    """The browser keeps `secret` and navigates to `url`."""

    url: str
    secret: str


class FinishOidcRequest(Value, frozen=True):
    """`query` is the query string with which the provider sent the browser back."""

    secret: str = ""
    redirect_uri: str = ""
    query: str = ""


class ExchangeTokenRequest(Value, frozen=True):
    pass


class SignOutRequest(Value, frozen=True):
    pass


class SignOutReply(Value, frozen=True):
    """`revoked` is false if the token is an API token, which signing out leaves valid."""

    revoked: bool


class Endpoint(NamedTuple):
    """The description of a URL path. The HTTP method is GET if `request` is None, or else POST."""

    operation_id: str
    summary: str
    request: type[Value] | None
    reply: type[Value]
    needs_token: bool = False


ENDPOINTS: Mapping[str, Endpoint] = {
    "/session/options": Endpoint("signInOptions", "List the ways to sign in", None, SignInOptions),
    "/session/link": Endpoint(
        "redeemLink", "Trade a sign-in link's code for a session", RedeemLinkRequest, NewSession
    ),
    "/session/oidc/start": Endpoint(
        "startOidc", "Start single sign-on", StartOidcRequest, StartOidcReply
    ),
    "/session/oidc/finish": Endpoint(
        "finishOidc", "Trade the provider's response for a session", FinishOidcRequest, NewSession
    ),
    "/session/token": Endpoint(
        "exchangeToken",
        "Trade the caller's API token for a session",
        ExchangeTokenRequest,
        NewSession,
        needs_token=True,
    ),
    "/session/end": Endpoint(
        "signOut", "End the caller's session", SignOutRequest, SignOutReply, needs_token=True
    ),
}


class SignInPaths:
    """Serves `ENDPOINTS`. `service` is None until the node has the cluster state."""

    def __init__(self, limits: Limits) -> None:
        self.service: SignIn | None = None
        self._limits = replace(limits, max_request_bytes=_REQUEST_BYTES_MAX)

    async def response(
        self, request: web.BaseRequest, address: str, authenticate: Callable[[], Principal]
    ) -> web.Response:
        """Return the response to a request for one of the paths.

        :param authenticate: returns the authenticated caller. Called if the path needs a token.
        """
        request_type = ENDPOINTS[request.path].request
        verb = "GET" if request_type is None else "POST"
        if request.method != verb:
            raise MethodNotAllowedError(request.path, verb)
        if self.service is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                "not ready: the node is starting",
                retry_after=1.0,
                reason=Reason.NOT_READY,
            )
        message = None
        if request_type is not None:
            message = _decode(request_type, await read_request(request, self._limits))
        reply = await _run(self.service, message, address, authenticate)
        response = plain_response(msgspec.json.encode(reply))
        response.headers["Cache-Control"] = "no-store"
        return response


def _decode(request_type: type[Value], data: bytes) -> Value:
    try:
        return msgspec.json.decode(data.strip() or b"{}", type=request_type)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        fields = ", ".join(request_type.__struct_fields__)
        expected = f"a JSON object with the strings {fields}" if fields else "{}"
        raise BlixardError(Code.INVALID_ARGUMENT, f"the body must be {expected}") from error


async def _run(
    service: SignIn, message: Value | None, address: str, authenticate: Callable[[], Principal]
) -> Value:
    match message:
        case RedeemLinkRequest():
            return await service.redeem_link(message.code, address)
        case StartOidcRequest():
            url, secret = await service.start_oidc(message.redirect_uri, address)
            return StartOidcReply(url=url, secret=secret)
        case FinishOidcRequest():
            return await service.finish_oidc(
                message.secret, message.redirect_uri, message.query, address
            )
        case ExchangeTokenRequest():
            return await service.exchange_token(authenticate, address)
        case SignOutRequest():
            return SignOutReply(revoked=await service.sign_out(authenticate(), address))
    label = service.oidc_label
    return SignInOptions(oidc=OidcOption(label=label) if label else None)
