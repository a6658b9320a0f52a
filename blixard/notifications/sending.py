"""Decrypts a target's secrets, and makes one attempt to send a message to the target."""

from __future__ import annotations

import asyncio

import msgspec

from blixard.model.errors import BlixardError
from blixard.model.notification import TargetType
from blixard.model.replicated.notifications import TargetRecord, TargetSecrets, secrets_of
from blixard.notifications.errors import DeliveryError, describe_connection_error
from blixard.notifications.formats import webhook_request
from blixard.notifications.mail import send_mail
from blixard.notifications.message import Message
from blixard.notifications.webhook import post_webhook
from blixard.security.http_proxy import NO_PROXY, HttpProxy
from blixard.security.secretbox import SecretBox
from blixard.security.tls import foreign_server_context

TIMEOUT_SECONDS = 30.0


async def send(
    target: TargetRecord, message: Message, secret_box: SecretBox, proxy: HttpProxy = NO_PROXY
) -> str:
    """Send a message. Return '', or an error text if only some recipients get the message.

    :raises DeliveryError: if the message was not delivered.
    """
    spec = target.spec
    try:
        plaintext = secret_box.open(target.secrets, secrets_of(spec.name))
        secrets = msgspec.json.decode(plaintext, type=TargetSecrets)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            # Loading the system's CAs reads many files.
            tls = await asyncio.to_thread(foreign_server_context, spec.ca_certificate)
            if spec.type is TargetType.MAIL:
                return await send_mail(spec, secrets.password, message, tls)
            request = webhook_request(spec.webhook_format, message, routing_key=secrets.password)
            await post_webhook(secrets, request, tls, proxy)
            return ""
    except DeliveryError:
        raise
    except BlixardError as error:
        raise DeliveryError(error.message) from None
    except Exception as error:
        # No reply of a foreign server may stop the daemon, or put a secret into a traceback.
        raise DeliveryError(describe_connection_error(error)) from None
