"""The findings and remedies of ``blixard doctor`` for a node's relays."""

from __future__ import annotations

from datetime import timedelta

import pytest

from blixard.cli.doctor.facts import Finding, Level
from blixard.cli.doctor.relays import check_relays
from blixard.model.requests import TransportStatusReply
from blixard.model.transport import RelayConnection
from tests.cli.doctor.test_checks import GOOD, changed

URL = "https://relay.example"


def check(relay: RelayConnection) -> Finding:
    (finding,) = check_relays(changed("daemon", transport=TransportStatusReply(relays=(relay,))))
    return finding


@pytest.mark.parametrize(
    ("days", "level", "text"),
    [(15, Level.OK, "connected"), (13, Level.WARN, "expires on"), (-1, Level.WARN, "expired on")],
)
def test_certificate_of_a_connected_relay_is_checked(days: int, level: Level, text: str) -> None:
    expiry_ms = int((GOOD.now + timedelta(days=days)).timestamp() * 1000)
    finding = check(RelayConnection(url=URL, connected=True, certificate_expires_at_ms=expiry_ms))
    assert finding.level is level
    assert text in finding.message


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        ("the relay's certificate is not trusted: certificate has expired", "renew"),
        ("the relay's certificate is not trusted: unable to get local issuer", "relay_ca_file"),
        ("the relay did not answer within 10 seconds", "MTU"),
        ("the relay does not answer pings", "MTU"),
        ("cannot connect: Connection refused", "blixard-relay is running"),
        ("the relay denied access: not authorized", "relay_token_file"),
    ],
)
def test_remedy_fits_the_error(error: str, remedy: str) -> None:
    assert remedy in check(RelayConnection(url=URL, configured=True, error=error)).remedy
