"""Posts a message to a webhook."""

from __future__ import annotations

import ssl
from urllib.parse import parse_qs, urlsplit

import aiohttp

from blixard import __version__
from blixard.model.replicated.notifications import TargetSecrets
from blixard.notifications.errors import DeliveryError, RejectedError, describe_connection_error
from blixard.notifications.formats import WebhookRequest
from blixard.security.http_proxy import HttpProxy

_REJECTIONS = {400, 403, 406, 413, 414, 422, 500}
"""The statuses that can depend on the message. Content filters reply 403 or 406."""


async def post_webhook(
    secrets: TargetSecrets, request: WebhookRequest, tls: ssl.SSLContext, proxy: HttpProxy
) -> None:
    """Send a message. The body of the response is never read.

    :raises DeliveryError: unless the server answers with a status from 200 to 299.
    """
    defaults = {"Content-Type": request.content_type, "User-Agent": f"blixard/{__version__}"}
    given = parse_qs(urlsplit(secrets.url).query)
    proxy_url = await proxy.url_for(urlsplit(secrets.url).hostname or "")
    try:
        async with (
            aiohttp.ClientSession(headers=defaults) as session,
            session.post(
                secrets.url,
                data=request.body,
                params={name: value for name, value in request.query if name not in given},
                headers=secrets.headers,
                ssl=tls,
                proxy=proxy_url,
                allow_redirects=False,  # a redirect would pass the headers to another server
            ) as response,
        ):
            status = response.status
    except aiohttp.ClientHttpProxyError as error:
        message = f"the proxy (notifications.proxy) has replied with the HTTP status {error.status}"
        raise DeliveryError(message) from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        route = " (through notifications.proxy)" if proxy_url else ""
        raise DeliveryError(describe_connection_error(error) + route) from None
    if 300 <= status < 400:
        raise DeliveryError(f"the server has replied with a redirect ({status}): set the final URL")
    if not 200 <= status < 300:
        kind = RejectedError if status in _REJECTIONS else DeliveryError
        raise kind(f"the server has replied with the HTTP status {status}")
