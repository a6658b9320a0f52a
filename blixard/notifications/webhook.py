"""Posts a message to a webhook as JSON."""

from __future__ import annotations

import ssl

import aiohttp

from blixard import __version__
from blixard.model.replicated.notifications import TargetSecrets
from blixard.notifications.errors import DeliveryError, describe_connection_error
from blixard.notifications.message import Message, json_body


async def post_webhook(secrets: TargetSecrets, message: Message, tls: ssl.SSLContext) -> None:
    """Send a message. The body of the response is never read.

    :raises DeliveryError: unless the server answers with a status from 200 to 299.
    """
    defaults = {"Content-Type": "application/json", "User-Agent": f"blixard/{__version__}"}
    try:
        async with (
            aiohttp.ClientSession(headers=defaults) as session,
            session.post(
                secrets.url,
                data=json_body(message),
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
        raise DeliveryError(f"the server has replied with the HTTP status {status}")
