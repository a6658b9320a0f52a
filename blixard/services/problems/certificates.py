"""Finds the certificates of the CA, the nodes and the relays that expire soon. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.transport import RELAY_CERTIFICATE_WARNING_DAYS
from blixard.services.problems.facts import Facts
from blixard.state.liveness import unreachable_since

DAY_MS = 86_400_000
CA_WARNING_DAYS = 90
"""Replacing the CA stops every daemon, which needs planning."""
NODE_WARNING_DAYS = 30
CRITICAL_DAYS = 3


class _Certificate(NamedTuple):
    subject: str
    holder: str
    expires_at_ms: int
    warning_days: int
    remedy: str
    node: str = ""


def expiring(facts: Facts) -> Iterator[Problem]:
    """Report each certificate that has expired, or is within its warning period."""
    for certificate in (*_cluster_certificates(facts), *_relay_certificates(facts)):
        days_left = (certificate.expires_at_ms - facts.now_ms) / DAY_MS
        if certificate.expires_at_ms and days_left < certificate.warning_days:
            date = datetime.fromtimestamp(certificate.expires_at_ms // 1000, UTC)
            verb = "expires" if days_left > 0 else "expired"
            yield Problem(
                kind=ProblemKind.CERTIFICATE_EXPIRING,
                subject=certificate.subject,
                severity=Severity.CRITICAL if days_left < CRITICAL_DAYS else Severity.WARNING,
                summary=f"the certificate of {certificate.holder} {verb} on {date:%Y-%m-%d}",
                remedy=certificate.remedy,
                node=certificate.node,
            )


def _cluster_certificates(facts: Facts) -> Iterator[_Certificate]:
    guide = "see docs/operations/certificates.md"
    if (own := facts.observations.get(facts.node)) is not None:
        remedy = f"replace the CA: {guide}"
        yield _Certificate("cluster", "the CA", own.ca_expires_at_ms, CA_WARNING_DAYS, remedy)
    for node, observed in facts.observations.items():
        # A certificate that expires together with the CA cannot be extended by a renewal.
        if (expiry_ms := observed.certificate_expires_at_ms) < observed.ca_expires_at_ms:
            is_connected = facts.has_quorum and not unreachable_since(facts.state, node)
            remedy = (
                f"run 'blixard cert renew {node}'"
                if is_connected and expiry_ms > facts.now_ms
                else f"restart blixardd on {node}. If the node is not a voter, {guide}"
            )
            yield _Certificate(
                f"node/{node}", f"node {node}", expiry_ms, NODE_WARNING_DAYS, remedy, node
            )


def _relay_certificates(facts: Facts) -> Iterator[_Certificate]:
    # The latest time counts, because some nodes may not have seen a renewed certificate yet.
    expiry_ms: dict[str, int] = {}
    for observed in facts.observations.values():
        for relay in observed.relays:
            expiry_ms[relay.url] = max(expiry_ms.get(relay.url, 0), relay.certificate_expires_at_ms)
    remedy = "renew the certificate on the relay's host: see docs/guides/nat.md#certificates"
    for url, at_ms in expiry_ms.items():
        yield _Certificate(
            f"relay/{url}", f"the relay {url}", at_ms, RELAY_CERTIFICATE_WARNING_DAYS, remedy
        )
