"""Sends a message as a plain-text mail over SMTP."""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
from email.message import EmailMessage
from email.utils import formatdate

import aiosmtplib

from blixard.model.notification import SMTP_PORTS, NotificationTargetSpec, SmtpSecurity
from blixard.notifications.errors import DeliveryError, RejectedError, describe_connection_error
from blixard.notifications.message import Message, one_line, plain_text, title

_REPLY_LENGTH_MAX = 200
_FULL_NAME = re.compile(
    r"(?!localhost\d*\.)(?:[a-z0-9-]+\.)+[a-z][a-z0-9-]*", re.IGNORECASE | re.ASCII
)


def compose(spec: NotificationTargetSpec, message: Message) -> EmailMessage:
    """Return the mail for a message."""
    mail = EmailMessage()
    mail["From"] = spec.sender
    mail["To"] = ", ".join(spec.recipients)
    # "=?" starts an encoded word (RFC 2047), which could decode to a line break.
    mail["Subject"] = title(message).replace("=?", "= ?")
    mail["Date"] = formatdate(usegmt=True)
    mail["Message-ID"] = f"<{message.id}@{spec.sender.rpartition('@')[2]}>"
    mail["Auto-Submitted"] = "auto-generated"  # RFC 3834: asks for no out-of-office replies
    mail.set_content(plain_text(message), cte="quoted-printable")
    return mail


def ehlo_name(host_name: str, address: str) -> str:
    """Return the host's full name, or else its address literal, as RFC 5321, 4.1.4 requires."""
    if _FULL_NAME.fullmatch(host_name):
        return host_name
    return f"[IPv6:{address.partition('%')[0]}]" if ":" in address else f"[{address}]"


async def send_mail(
    spec: NotificationTargetSpec, password: str, message: Message, tls: ssl.SSLContext
) -> str:
    """Send a message. Return '', or an error text if the server has refused some recipients.

    :raises DeliveryError: if no recipient gets the message.
    """
    host_name = await asyncio.to_thread(socket.getfqdn)
    client = aiosmtplib.SMTP(
        hostname=spec.smtp_host,
        port=spec.smtp_port or SMTP_PORTS[spec.smtp_security],
        local_hostname="localhost",  # replaced before EHLO, when the local address is known
        use_tls=spec.smtp_security is SmtpSecurity.TLS,
        start_tls=False,
        tls_context=tls,
    )
    try:
        async with client:
            client.local_hostname = ehlo_name(host_name, client.get_transport_info("sockname")[0])
            if spec.smtp_security is SmtpSecurity.STARTTLS:
                await client.starttls()
            if spec.username:
                await client.login(spec.username, password)
            refused, _ = await client.send_message(
                compose(spec, message), sender=spec.sender, recipients=spec.recipients
            )
    except (aiosmtplib.SMTPException, OSError) as error:
        kind = RejectedError if _is_rejection(error) else DeliveryError
        raise kind(_describe(error, password)) from None
    finally:
        # aiosmtplib uses asyncio.wait_for, which in Python 3.11 drops a cancellation that arrives
        # together with a reply. The delivery loop would continue, and the daemon could not stop.
        if (task := asyncio.current_task()) is not None and task.cancelling():
            raise asyncio.CancelledError
    return f"the server has refused the recipients {', '.join(sorted(refused))}" if refused else ""


def _is_rejection(error: Exception) -> bool:
    if isinstance(error, aiosmtplib.SMTPSenderRefused):  # The command MAIL announces the size.
        return error.code == aiosmtplib.SMTPStatus.storage_exceeded
    return isinstance(error, aiosmtplib.SMTPDataError) and error.code >= 500


def _describe(error: Exception, password: str) -> str:
    if isinstance(error, aiosmtplib.SMTPAuthenticationError):
        # The server's reply could quote the encoded password.
        return f"the server has refused the login ({error.code}): check the username and password"
    if isinstance(error, aiosmtplib.SMTPRecipientsRefused):
        error = error.recipients[0]
    if isinstance(error, aiosmtplib.SMTPResponseException):
        reply = f"the server has replied {error.code} {error.message}"
    elif isinstance(error, OSError):
        return describe_connection_error(error)
    else:
        reply = str(error)  # for example, that the server lacks STARTTLS
    redacted = reply.replace(password, "[redacted]") if password else reply
    return one_line(redacted)[:_REPLY_LENGTH_MAX]
