"""Validates a BMC's settings.

The values become lines of a fence agent's input, and parts of a URL or of ipmitool's arguments. The
patterns keep a value from injecting an additional line, option or host.
"""

from __future__ import annotations

import ipaddress
import re

from cryptography import x509

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.replicated.bmc import BmcSettings, FenceAgent
from blixard.model.syntax import validate
from blixard.model.syntax.rule import Rule, check_fields, optional

CERTIFICATE_LENGTH_MAX = 16 * 1024
CIPHER_SUITE_MAX = 17
_AGENT_OF_FIELD = {
    "system_uri": FenceAgent.REDFISH,
    "ca_certificate": FenceAgent.REDFISH,
    "insecure": FenceAgent.REDFISH,
    "cipher_suite": FenceAgent.IPMILAN,
}


def _pattern_rule(pattern: str, expected: str) -> Rule:
    """Return a rule whose error does not repeat the value, which may be a password."""

    def check(value: str, field: str) -> None:
        if not re.fullmatch(pattern, value):
            raise invalid(field, f"must be {expected}")

    return Rule(check, {"pattern": f"^{pattern}$"})


def _maximum_rule(maximum: int) -> Rule:
    def check(value: int, field: str) -> None:
        if not 0 <= value <= maximum:
            raise invalid(field, f"{value} is out of range: 0 to {maximum}")

    return Rule(check, {"minimum": 0, "maximum": maximum})


def check_host(value: str, field: str, server: str = "BMC") -> None:
    """Raise INVALID_ARGUMENT unless the value is a host name or an IP address."""
    if not re.fullmatch(r"[A-Za-z0-9:][A-Za-z0-9.:-]{0,252}", value):
        raise invalid(field, f"must be the {server}'s host name or IP address")
    if ":" not in value:
        validate.hostname(value.lower(), field)
        return
    try:
        ipaddress.IPv6Address(value)
    except ValueError:
        raise invalid(field, "must be a host name or an IP address, without a port") from None


def _check_certificate(value: str, field: str) -> None:
    if len(value) > CERTIFICATE_LENGTH_MAX or not value.isascii() or "PRIVATE KEY" in value:
        raise invalid(field, "must contain only certificates in PEM format, at most 16 KiB")
    try:
        x509.load_pem_x509_certificates(value.encode())
    except ValueError:
        raise invalid(field, "must be a certificate in PEM format") from None


PORT = _maximum_rule(65535)
CA_CERTIFICATE = optional(Rule(_check_certificate))
_SETTINGS_RULES = {
    "address": Rule(check_host),
    "port": PORT,
    "username": _pattern_rule(
        r"[A-Za-z0-9_][A-Za-z0-9_.@\\-]{0,63}", "1 to 64 letters, digits or characters of _.@\\-"
    ),
    "system_uri": optional(
        _pattern_rule(
            r"/redfish(/[A-Za-z0-9_][A-Za-z0-9_.:-]{0,63}){1,8}/?",
            "a path such as /redfish/v1/Systems/1",
        )
    ),
    "ca_certificate": CA_CERTIFICATE,
    "cipher_suite": _maximum_rule(CIPHER_SUITE_MAX),
}
SETTINGS = Rule(
    lambda value, field: check_fields(value, _SETTINGS_RULES, f"{field}."), required=True
)
PASSWORD = optional(_pattern_rule(r"[ -~]{1,128}", "1 to 128 printable ASCII characters"))


def check_set_request(request: r.SetNodeBmcRequest) -> None:
    """Check that the settings fit the fence agent.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    settings, defaults = request.settings, BmcSettings()
    for name, agent in _AGENT_OF_FIELD.items():
        if settings.agent is not agent and getattr(settings, name) != getattr(defaults, name):
            raise invalid(f"settings.{name}", f"applies only to the agent {agent}")
    if settings.agent is FenceAgent.REDFISH and not settings.system_uri:
        raise invalid(
            "settings.system_uri",
            "missing: a BMC can control several systems, so give the path of this host's system, "
            "such as /redfish/v1/Systems/1",
        )
    if settings.insecure and settings.ca_certificate:
        raise invalid("settings.insecure", "cannot be combined with a CA certificate")
