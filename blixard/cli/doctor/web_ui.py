"""Checks the web UI: its libraries, the certificate for browsers, and single sign-on."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import blixard
from blixard.cli.doctor.facts import Facts, Finding, Level, WebUiFacts
from blixard.model.errors import BlixardError

if TYPE_CHECKING:
    from blixard.config.settings import Settings

LIBRARIES = Path(blixard.__file__).parent / "web" / "vendor" / "libraries.json"
CERTIFICATE_WARNING_PERIOD = timedelta(days=14)
"""How long before a certificate's expiry the warning starts.

ACME clients renew a certificate 30 days before its expiry, so a period of 30 days or more would
cause false warnings.
"""


async def gather(settings: Settings) -> WebUiFacts:
    """Gather the facts. This contacts the identity provider if one is configured."""
    facts = WebUiFacts(
        has_libraries=await asyncio.to_thread(LIBRARIES.is_file), issuer=settings.oidc.issuer
    )
    if settings.tls.certificate_file:
        facts = await asyncio.to_thread(_with_certificate, facts, settings)
    if settings.oidc.issuer:
        from blixard.services.access.oidc_provider import OidcProvider  # noqa: PLC0415 - slow

        try:
            await OidcProvider(settings.oidc, lambda: time.time_ns() // 1_000_000).check()
        except BlixardError as error:
            facts = replace(facts, oidc_problem=error.message)
    return replace(facts, is_root=os.geteuid() == 0)


def _with_certificate(facts: WebUiFacts, settings: Settings) -> WebUiFacts:
    from blixard.security import operator_certificate  # noqa: PLC0415 - slow to import

    try:
        loaded = operator_certificate.load(settings.tls.certificate_file, settings.tls.key_file)
    except BlixardError as error:
        return replace(facts, certificate_problem=error.message)
    url_host = urlsplit(settings.ui.url).hostname or ""
    return replace(
        facts,
        certificate_names=loaded.names,
        certificate_not_after=loaded.not_after,
        uncovered_url_host="" if operator_certificate.covers(loaded.names, url_host) else url_host,
    )


def check_web_ui(facts: Facts) -> Iterator[Finding]:
    """Check the web UI. A problem is only a warning, because the node works without the UI."""
    if facts.web_ui is None:
        return
    if facts.web_ui.has_libraries:
        yield Finding(check="web ui", level=Level.OK, message="its libraries are installed")
    else:
        yield Finding(
            check="web ui",
            level=Level.WARN,
            message="Blixard was built without the web UI's libraries, so the UI does not load",
            remedy="install Blixard again where npm can reach its registry, with "
            "BLIXARD_WEB_LIBRARIES=require to see the cause",
        )
    yield from _check_certificate(facts, facts.web_ui)
    if facts.web_ui.oidc_problem:
        yield _problem("oidc", facts.web_ui.oidc_problem, "check the [oidc] settings", facts.web_ui)
    elif facts.web_ui.issuer:
        yield Finding(check="oidc", level=Level.OK, message=f"{facts.web_ui.issuer} answers")


def _check_certificate(facts: Facts, web_ui: WebUiFacts) -> Iterator[Finding]:
    check, names = "browser certificate", ", ".join(web_ui.certificate_names)
    if web_ui.certificate_problem:
        remedy = "correct the file; the daemon reloads it"
        yield _problem(check, web_ui.certificate_problem, remedy, web_ui)
    if (not_after := web_ui.certificate_not_after) is None:
        return
    if not_after - facts.now < CERTIFICATE_WARNING_PERIOD:
        verb = "expired" if not_after <= facts.now else "expires"
        yield Finding(
            check=check,
            level=Level.WARN,
            message=f"the certificate for {names} {verb} on {not_after:%Y-%m-%d}",
            remedy="renew tls.certificate_file; the daemon reloads it",
        )
    elif web_ui.uncovered_url_host:
        yield Finding(
            check=check,
            level=Level.WARN,
            message=f"the certificate is for {names}, but ui.url names {web_ui.uncovered_url_host}",
            remedy="correct ui.url, unless a proxy with its own certificate serves that URL",
        )
    else:
        yield Finding(check=check, level=Level.OK, message=f"{names}, until {not_after:%Y-%m-%d}")


def _problem(check: str, message: str, remedy: str, web_ui: WebUiFacts) -> Finding:
    if not web_ui.is_root and "Permission denied" in message:
        remedy = "run blixard doctor as root"
    return Finding(check=check, level=Level.WARN, message=message, remedy=remedy)
