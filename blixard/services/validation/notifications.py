"""Validates the settings of a notification target.

The values become SMTP commands and mail or HTTP headers, so no value may contain a line break. An
error never repeats a secret.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import urlsplit

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.notification import (
    NotificationTargetSpec,
    SmtpSecurity,
    TargetType,
    WebhookFormat,
)
from blixard.model.syntax import validate
from blixard.model.syntax.rule import Rule, check_fields, optional
from blixard.services.validation.bmc import CA_CERTIFICATE, PORT, check_host

RECIPIENTS_MAX = 20
HEADERS_MAX = 16
SECRET_LENGTH_MAX = 4096
_ADDRESS = re.compile(r"[\w+'%-]+([.=][\w+'%-]+)*@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*", re.ASCII)
_ADDRESS_LENGTH_MAX = 254
_HEADER_NAME = re.compile(r"[A-Za-z0-9_-]{1,64}")
_HEADER_VALUE = re.compile(rf"[ -~]{{1,{SECRET_LENGTH_MAX}}}")
_URL = re.compile(rf"https?://[!-~]{{1,{SECRET_LENGTH_MAX}}}")
_RESERVED_HEADERS = frozenset({"connection", "content-length", "host", "transfer-encoding"})
_MAIL_FIELDS = ("smtp_host", "smtp_port", "smtp_security", "username", "sender", "recipients")
_REQUIRED_MAIL_FIELDS = ("smtp_host", "sender", "recipients")


def _check_address(value: str, field: str) -> None:
    if len(value) > _ADDRESS_LENGTH_MAX or not _ADDRESS.fullmatch(value):
        raise invalid(
            field,
            f"{validate.shown(value)} is not valid: one mail address in ASCII without a display "
            "name, such as ops@example.com",
        )


def _check_recipients(addresses: tuple[str, ...], field: str) -> None:
    if len(addresses) > RECIPIENTS_MAX:
        raise invalid(field, f"at most {RECIPIENTS_MAX} recipients are allowed: use a mailing list")
    for address in addresses:
        _check_address(address, field)


def _check_password(value: str, field: str) -> None:
    if len(value) > SECRET_LENGTH_MAX or not value.isprintable():
        raise invalid(field, f"must be one line of at most {SECRET_LENGTH_MAX} characters")


def _check_url(value: str, field: str) -> None:
    try:
        parts = urlsplit(value)
        is_valid = bool(_URL.fullmatch(value) and parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:
        raise invalid(field, "must be one https:// or http:// URL, in ASCII and without spaces")


def _check_headers(headers: Mapping[str, str], field: str) -> None:
    if len(headers) > HEADERS_MAX:
        raise invalid(field, f"at most {HEADERS_MAX} headers are allowed")
    for name, value in headers.items():
        if not _HEADER_NAME.fullmatch(name):
            raise invalid(field, "a name must be 1 to 64 letters, digits, hyphens or underscores")
        if name.lower() in _RESERVED_HEADERS:
            raise invalid(field, f"the header {name} cannot be set")
        if not value:
            raise invalid(field, f"the value of {name} is missing: give it, or omit the header")
        if not _HEADER_VALUE.fullmatch(value):
            raise invalid(field, f"the value of {name} must be one line of printable ASCII")


_SPEC_RULES = {
    "name": validate.VM_NAME,
    "ca_certificate": CA_CERTIFICATE,
    "smtp_host": optional(Rule(lambda value, field: check_host(value, field, "mail server"))),
    "smtp_port": PORT,
    "username": validate.line(_ADDRESS_LENGTH_MAX),
    "sender": optional(Rule(_check_address)),
    "recipients": Rule(_check_recipients, {"maxItems": RECIPIENTS_MAX}),
}
SET_REQUEST_RULES = {
    "spec": Rule(lambda value, field: check_fields(value, _SPEC_RULES, f"{field}."), required=True),
    "password": Rule(_check_password),
    "url": optional(Rule(_check_url, {"pattern": f"^{_URL.pattern}$"})),
    "headers": Rule(_check_headers),
    "routing_key": Rule(_check_password),
}


def check_set_request(request: r.SetNotificationTargetRequest) -> None:
    """Check that the settings and the secrets fit the type of the target.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if request.spec.type is TargetType.MAIL:
        _check_mail(request)
    else:
        _check_webhook(request)
    _check_routing_key(request)


def _check_mail(request: r.SetNotificationTargetRequest) -> None:
    spec = request.spec
    if request.url or request.headers:
        raise invalid("url" if request.url else "headers", "applies only to a webhook")
    if spec.webhook_format is not WebhookFormat.JSON:
        raise invalid("spec.format", "applies only to a webhook")
    for name in _REQUIRED_MAIL_FIELDS:
        if not getattr(spec, name):
            raise invalid(f"spec.{name}", "missing: required for mail")
    if request.password and not spec.username:
        raise invalid("spec.username", "missing: required with a password")
    if spec.username and spec.smtp_security is SmtpSecurity.NONE:
        raise invalid(
            "spec.smtp_security", "a login would reveal the password: choose starttls or tls"
        )


def _check_webhook(request: r.SetNotificationTargetRequest) -> None:
    defaults = NotificationTargetSpec()
    for name in _MAIL_FIELDS:
        if getattr(request.spec, name) != getattr(defaults, name):
            raise invalid(f"spec.{name}", "applies only to mail")
    if request.password:
        raise invalid("password", "applies only to mail: use the header Authorization")
    if request.headers and not request.url:
        raise invalid("url", "missing: required with headers")
    if "@" in urlsplit(request.url).netloc and "authorization" in map(str.lower, request.headers):
        raise invalid("headers", "Authorization cannot be combined with a login in the URL")


def _check_routing_key(request: r.SetNotificationTargetRequest) -> None:
    if request.spec.format is not WebhookFormat.PAGERDUTY:
        if request.routing_key:
            raise invalid("routing_key", "applies only to the format pagerduty")
    elif request.url and not request.routing_key:
        raise invalid("routing_key", "missing: give the integration key together with the URL")
    elif request.routing_key and not request.url:
        raise invalid("url", "missing: usually https://events.pagerduty.com/v2/enqueue")
