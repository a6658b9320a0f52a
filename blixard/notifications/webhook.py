"""Posts a message to a webhook."""

from __future__ import annotations

import ssl
from urllib.parse import parse_qs, urlsplit

import aiohttp

from blixard import __version__
from blixard.model.replicated.notifications import TargetSecrets
from blixard.notifications.errors import DeliveryError, RejectedError, describe_connection_error
from blixard.notifications.formats import WebhookRequest

_REJECTIONS = {400, 403, 406, 413, 414, 422, 500}
"""The statuses that can depend on the message. Content filters reply 403 or 406."""


async def post_webhook(
    secrets: TargetSecrets, request: WebhookRequest, tls: ssl.SSLContext
) -> None:
    """Send a message. The body of the response is never read.

    :raises DeliveryError: unless the server answers with a status from 200 to 299.
    """
    defaults = {"Content-Type": request.content_type, "User-Agent": f"blixard/{__version__}"}
    given = parse_qs(urlsplit(secrets.url).query)
    try:
        async with (
            aiohttp.ClientSession(headers=defaults) as session,
            session.post(
                secrets.url,
                data=request.body,
                params={name: value for name, value in request.query if name not in given},
                headers=secrets.headers,
                ssl=tls,
                allow_redirects=False,  # a redirect would pass the headers to another server
            ) as response,
        ):
            status = response.status
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise DeliveryError(describe_connection_error(error)) from None
    if 300 <= status < 400:
        raise DeliveryError(f"the server has replied with a redirect ({status}): set the final URL")
    if not 200 <= status < 300:
        kind = RejectedError if status in _REJECTIONS else DeliveryError
        raise kind(f"the server has replied with the HTTP status {status}")
