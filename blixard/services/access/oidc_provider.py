"""Calls the OpenID Connect provider for discovery, the code exchange, signing keys and user info.

`blixard.security.oidc` checks the answers. The provider is contacted only during a sign-in, so a
provider that is down affects neither the node nor existing sessions.
"""

from __future__ import annotations

import base64
import ssl
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus, urlencode

import aiohttp
import msgspec

from blixard.aiokit.blocking import in_thread
from blixard.config.formats import is_secure_url
from blixard.config.settings import Oidc
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.syntax.group_grants import parse_grant
from blixard.security import oidc
from blixard.security.tls import foreign_server_context

REQUEST_SECONDS = 10.0
CACHE_SECONDS = 300.0
"""How long the provider's metadata and signing keys are cached.

A withdrawn key is trusted for at most this long.
"""

_REPLY_BYTES_MAX = 1 << 20


class Metadata(msgspec.Struct, frozen=True):
    """The needed part of the provider's discovery document."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class OidcProvider:
    """The client of one provider.

    Each method raises a `BlixardError`: UNAVAILABLE if the provider is unreachable, and
    FAILED_PRECONDITION if the settings do not fit the provider.
    """

    def __init__(self, settings: Oidc, now_ms: Callable[[], int]) -> None:
        self.settings = settings
        self.grants = tuple(filter(None, map(parse_grant, settings.groups)))
        self._now_ms = now_ms
        self._cache: dict[str, tuple[float, dict[str, Any]]] = {}

    async def check(self) -> None:
        """Check the parts of the configuration that can be checked without a user signing in."""
        await in_thread(self._read_client_secret)
        await self._cached((await self._metadata()).jwks_uri)

    async def authorization_url(self, attempt: oidc.Attempt, redirect_uri: str) -> str:
        """Return the URL at which the user signs in to the provider."""
        endpoint = (await self._metadata()).authorization_endpoint
        query = {
            "response_type": "code",
            "client_id": self.settings.client_id,
            "redirect_uri": redirect_uri,
            "scope": " ".join(dict.fromkeys(("openid", *self.settings.scopes))),
            "state": attempt.state,
            "nonce": attempt.nonce,
            "code_challenge": attempt.code_challenge,
            "code_challenge_method": "S256",
        }
        return endpoint + ("&" if "?" in endpoint else "?") + urlencode(query)

    async def authenticate(self, attempt: oidc.Attempt, code: str, redirect_uri: str) -> oidc.User:
        """Exchange an authorization code, and return the user.

        :raises BlixardError: also UNAUTHENTICATED, if the code or the ID token is not valid.
        """
        settings, metadata = self.settings, await self._metadata()
        tokens = await self._exchange(metadata, attempt, code, redirect_uri)
        claims = await self._verify(metadata, attempt, str(tokens.get("id_token", "")))
        wanted = (settings.user_claim, settings.groups_claim)
        # Ask the user info endpoint for missing claims, because some providers put only the subject
        # into the ID token.
        if metadata.userinfo_endpoint and any(oidc.claim(claims, name) is None for name in wanted):
            claims = {**await self._user_info(metadata, tokens, claims["sub"]), **claims}
        return oidc.user_of(
            claims, user_claim=settings.user_claim, groups_claim=settings.groups_claim
        )

    async def _metadata(self) -> Metadata:
        issuer = self.settings.issuer
        url = issuer.rstrip("/") + "/.well-known/openid-configuration"
        try:
            metadata = msgspec.convert(await self._cached(url), Metadata)
        except msgspec.ValidationError as error:
            raise _settings_error(f"{url} is not an OIDC discovery document: {error}") from error
        if metadata.issuer != issuer:
            raise _settings_error(
                f"the identity provider calls itself {metadata.issuer[:200]!r}, but oidc.issuer is "
                f"{issuer!r}: the two must be equal"
            )
        endpoints = (metadata.authorization_endpoint, metadata.token_endpoint, metadata.jwks_uri)
        for endpoint in (*endpoints, metadata.userinfo_endpoint or issuer):
            # Allow a plain HTTP endpoint on the loopback address only if the provider itself runs
            # there. A remote provider must not direct this node to a local service.
            if not is_secure_url(endpoint, allow_loopback=issuer.startswith("http:")):
                raise _settings_error(
                    f"the identity provider's endpoint {endpoint[:200]!r} is not an https URL"
                )
        return metadata

    async def _exchange(
        self, metadata: Metadata, attempt: oidc.Attempt, code: str, redirect_uri: str
    ) -> dict[str, Any]:
        client_id, secret = self.settings.client_id, await in_thread(self._read_client_secret)
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect_uri,
            "code_verifier": attempt.code_verifier,
        }
        headers = {}
        if secret and "client_secret_basic" in metadata.token_endpoint_auth_methods_supported:
            credentials = f"{quote_plus(client_id)}:{quote_plus(secret)}"  # RFC 6749, 2.3.1
            headers["Authorization"] = f"Basic {base64.b64encode(credentials.encode()).decode()}"
        else:
            form |= {"client_id": client_id, **({"client_secret": secret} if secret else {})}
        status, reply = await self._request(metadata.token_endpoint, headers, form)
        if reply.get("error") in ("invalid_client", "unauthorized_client"):
            raise _settings_error(
                f"the identity provider rejected this cluster ({oidc.provider_error(reply)}): "
                "check oidc.client_id and oidc.client_secret_file"
            )
        if status != 200:
            raise oidc.response_error(
                f"the identity provider rejected the sign-in ({oidc.provider_error(reply)})"
            )
        return reply

    async def _verify(
        self, metadata: Metadata, attempt: oidc.Attempt, id_token: str
    ) -> dict[str, Any]:
        verify = partial(
            oidc.verify_id_token,
            id_token,
            attempt=attempt,
            issuer=self.settings.issuer,
            client_id=self.settings.client_id,
            now_seconds=self._now_ms() // 1000,
        )
        for _ in range(2):
            try:
                return await in_thread(partial(verify, await self._cached(metadata.jwks_uri)))
            except oidc.UnknownKeyError:  # the provider may have rotated its keys
                self._cache.pop(metadata.jwks_uri, None)
        raise oidc.response_error(
            "the ID token is signed with a key that the provider does not list"
        )

    async def _user_info(
        self, metadata: Metadata, tokens: Mapping[str, Any], subject: str
    ) -> dict[str, Any]:
        access_token = str(tokens.get("access_token", ""))
        if not (access_token.isascii() and access_token.isprintable()):
            raise oidc.response_error("the identity provider sent a malformed access token")
        headers = {"Authorization": f"Bearer {access_token}"}
        status, claims = await self._request(metadata.userinfo_endpoint, headers)
        if status != 200 or claims.get("sub") != subject:  # OpenID Connect Core, 5.3.2
            raise oidc.response_error(
                "the identity provider's user info does not match the ID token"
            )
        return claims

    async def _cached(self, url: str) -> dict[str, Any]:
        fetched_at, document = self._cache.get(url, (None, {}))
        if fetched_at is None or time.monotonic() - fetched_at > CACHE_SECONDS:
            status, document = await self._request(url, {})
            if status != 200 or not document:
                raise _settings_error(
                    f"{url} answered with status {status} and no JSON document: check oidc.issuer"
                )
            self._cache[url] = (time.monotonic(), document)
        return document

    async def _request(
        self, url: str, headers: Mapping[str, str], form: Mapping[str, str] | None = None
    ) -> tuple[int, dict[str, Any]]:
        """Return the status and the JSON object of a response; an empty object for other bodies."""
        context, body = await in_thread(self._tls_context), bytearray()
        timeout = aiohttp.ClientTimeout(total=REQUEST_SECONDS)
        try:
            async with (
                aiohttp.ClientSession(
                    timeout=timeout, trust_env=url.startswith("https:")
                ) as session,
                session.request(
                    "GET" if form is None else "POST",
                    url,
                    headers={"Accept": "application/json", **headers},
                    data=form,
                    ssl=context,
                    allow_redirects=False,  # a redirect could carry the client secret elsewhere
                ) as response,
            ):
                async for part in response.content.iter_any():
                    body += part
                    if len(body) > _REPLY_BYTES_MAX:
                        raise _unavailable_error(url, "its answer is larger than 1 MiB")
        except aiohttp.ClientConnectorCertificateError as error:
            raise _settings_error(
                f"the certificate of {url} is not trusted ({error.certificate_error}): set "
                "oidc.ca_file"
            ) from error
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            cause = str(error) or f"no answer within {REQUEST_SECONDS:.0f} s"
            raise _unavailable_error(url, cause) from error
        if response.status >= 500:
            raise _unavailable_error(url, f"it answered with status {response.status}")
        try:
            return response.status, msgspec.json.decode(body, type=dict[str, Any])
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return response.status, {}

    def _tls_context(self) -> ssl.SSLContext:
        context = foreign_server_context()
        if self.settings.ca_file:
            try:
                context.load_verify_locations(self.settings.ca_file)
            except OSError as error:
                raise _settings_error(
                    f"oidc.ca_file {self.settings.ca_file} cannot be loaded: {error}"
                ) from error
        return context

    def _read_client_secret(self) -> str:
        """Read the secret for each sign-in, so that replacing the file needs no restart."""
        path = self.settings.client_secret_file
        try:
            return Path(path).read_text().strip() if path else ""
        except (OSError, UnicodeDecodeError) as error:
            cause = error.strerror if isinstance(error, OSError) else "it is not text"
            raise _settings_error(
                f"oidc.client_secret_file {path} cannot be read: {cause}"
            ) from error


def _settings_error(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.OIDC_MISCONFIGURED)


def _unavailable_error(url: str, cause: str) -> BlixardError:
    return BlixardError(
        Code.UNAVAILABLE,
        f"the identity provider is unavailable at {url}: {cause}. An administrator can still sign "
        "in with a link from blixard ui",
        reason=Reason.OIDC_PROVIDER_UNAVAILABLE,
    )
