"""Finds the tokens, client certificates and browser certificates that expire soon. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import TokenRecord
from blixard.services.problems.certificates import DAY_MS
from blixard.services.problems.facts import Facts
from blixard.state.cluster import ClusterState

TOKEN_WARNING_DAYS = 30
TEMPORARY_TOKEN_DAYS = 7
"""A token with at most this lifetime is meant to expire."""
EXPIRED_TOKEN_DAYS = 7
"""How long an expired token is reported, to explain why its clients fail."""
BROWSER_WARNING_DAYS = 14
"""ACME clients renew a certificate 30 days before its expiry."""


def monitored_tokens(state: ClusterState, now_ms: int) -> list[TokenRecord]:
    """Return the tokens and client certificates whose expiry can surprise their users."""
    tokens = [token for token in state.tokens.values() if not (token.session or token.revoked)]
    # Only an expired token's name can be reused, so a newer token of that name is its replacement.
    newest = {token.name: token for token in sorted(tokens, key=lambda token: token.created_at_ms)}
    return [
        token
        for token in newest.values()
        if token.expires_at_ms - token.created_at_ms > TEMPORARY_TOKEN_DAYS * DAY_MS
        and now_ms < token.expires_at_ms + EXPIRED_TOKEN_DAYS * DAY_MS
    ]


def expiring_tokens(facts: Facts) -> Iterator[Problem]:
    """Report each token in its warning period, which is at most a quarter of its lifetime."""
    for token in monitored_tokens(facts.state, facts.now_ms):
        lifetime_ms = token.expires_at_ms - token.created_at_ms
        if token.expires_at_ms - facts.now_ms < min(TOKEN_WARNING_DAYS * DAY_MS, lifetime_ms / 4):
            yield Problem(
                kind=ProblemKind.TOKEN_EXPIRING,
                subject=f"token/{token.id}",
                summary=f"the token or client certificate {token.name} "
                + _describe_expiry(token.expires_at_ms, facts.now_ms),
                remedy="give its clients a new token or certificate, and only then run "
                f"'blixard token revoke {token.id}'",
            )


def certificates_of_replaced_ca(facts: Facts) -> Iterator[Problem]:
    """Report each client certificate that would be valid if its CA had not been replaced."""
    for token in facts.state.tokens.values():
        has_ended = token.revoked or 0 < token.expires_at_ms <= facts.now_ms
        if token.ca_sha256 and token.ca_sha256 != facts.ca_sha256 and not has_ended:
            yield Problem(
                kind=ProblemKind.CERTIFICATE_EXPIRING,
                subject=f"token/{token.id}",
                severity=Severity.WARNING,
                summary=f"the client certificate {token.name} is invalid: its CA was replaced",
                remedy=f"run 'blixard token revoke {token.id}', and give its clients a new "
                "certificate",
            )


def browser_certificates(facts: Facts) -> Iterator[Problem]:
    """Report each node whose ``tls.certificate_file`` expires soon, or cannot be loaded."""
    for node, observed in facts.observations.items():
        expires_at_ms = observed.browser_certificate_expires_at_ms
        if 0 < expires_at_ms < facts.now_ms + BROWSER_WARNING_DAYS * DAY_MS:
            predicate = _describe_expiry(expires_at_ms, facts.now_ms)
        elif observed.browser_certificate_error:
            predicate = "cannot be loaded"
        else:
            continue
        yield Problem(
            kind=ProblemKind.BROWSER_CERTIFICATE_AT_RISK,
            subject=f"node/{node}",
            summary=f"the browser certificate of node {node} {predicate}",
            detail=observed.browser_certificate_error,
            remedy=f"on {node}, replace the files of tls.certificate_file and tls.key_file. The "
            "daemon reloads them",
            node=node,
        )


def _describe_expiry(expires_at_ms: int, now_ms: int) -> str:
    date = datetime.fromtimestamp(expires_at_ms // 1000, UTC)
    return f"{'expires' if expires_at_ms > now_ms else 'expired'} on {date:%Y-%m-%d}"
