"""Defines the validation rules for requests to join a cluster."""

from __future__ import annotations

from blixard.config.checks import RELAYS_MAX
from blixard.config.formats import FORMATS, relay_origin
from blixard.model.errors import BlixardError, invalid
from blixard.model.requests import EnterClusterRequest
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule
from blixard.security import enrolment

CSR_LENGTH_MAX = 16 * 1024
ADDRESSES_MAX = 16
VERSION_MAX = 64


def _check_node_name(value: str, field: str) -> None:
    if not FORMATS["name"].accepts(value):
        raise invalid(field, f"{v.shown(value)} is not a valid node name")


def check_certificate_request(value: str, field: str = "certificate_request") -> None:
    """Check only the length of a PKCS #10 request."""
    if len(value) > CSR_LENGTH_MAX:
        raise invalid(field, f"too long ({len(value)} characters): the maximum is {CSR_LENGTH_MAX}")


def _check_addresses(value: tuple[str, ...], field: str) -> None:
    if len(value) > ADDRESSES_MAX:
        raise invalid(field, f"give 1 to {ADDRESSES_MAX} node addresses as HOST:PORT")
    for member_address in value:
        check_address(member_address, field)


def check_address(value: str, field: str) -> None:
    """Require a ``HOST:PORT`` that peers can dial.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if not FORMATS["address"].accepts(value):
        raise invalid(field, f"{v.shown(value)} is not {FORMATS['address'].expected}")


def _check_relays(value: tuple[str, ...], field: str) -> None:
    if len(value) > RELAYS_MAX:
        raise invalid(field, f"too many relays: the maximum is {RELAYS_MAX}")
    for url in value:
        if not url or relay_origin(url) != url:
            raise invalid(field, f"{v.shown(url)} is not {FORMATS['relay'].expected}")


def _check_token(value: str, field: str) -> None:
    try:
        enrolment.parse(value)
    except BlixardError as error:
        raise invalid(field, error.message) from error


def check_enter_cluster(request: EnterClusterRequest) -> None:
    """Require a node address, unless the enrolment token names a relay server to join through."""
    if not request.addresses and not enrolment.parse(request.enrolment_token).relays:
        raise invalid("addresses", f"give 1 to {ADDRESSES_MAX} node addresses as HOST:PORT")


NODE_NAME = Rule(_check_node_name, v.VM_NAME.keywords, required=True)
ADDRESS = Rule(check_address, required=True)
ADDRESSES = Rule(_check_addresses, {"maxItems": ADDRESSES_MAX})
CERTIFICATE_REQUEST = Rule(check_certificate_request, {"maxLength": CSR_LENGTH_MAX})
RELAYS = Rule(_check_relays, {"maxItems": RELAYS_MAX})
ENROLMENT_TOKEN = Rule(_check_token, required=True)
