"""The doctor's checks of the web UI. tests/daemon/access/test_oidc.py checks a real provider."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from blixard.cli.doctor import web_ui
from blixard.cli.doctor.facts import Level
from blixard.config.loader import load
from tests.cli.doctor.test_checks import GOOD
from tests.support.security.certificates import certificates


@pytest.mark.parametrize(
    ("settings", "days_ago", "has_libraries", "warning"),
    [
        ({"ui.url": "https://localhost:8001"}, 30, True, ""),
        ({}, 30, False, "built without the web UI's libraries"),
        ({}, 0, True, "the certificate for localhost expires on"),
        ({}, -2, True, "the certificate for localhost expired on"),
        ({"ui.url": "https://ui.example.com"}, 30, True, "ui.url names ui.example.com"),
        ({"tls.key_file": "/nonexistent/key.pem"}, 30, True, "tls.key_file /nonexistent/key.pem"),
    ],
)
async def test_warning(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    settings: dict[str, str],
    days_ago: int,
    has_libraries: bool,
    warning: str,
) -> None:
    pem = tmp_path / "both.pem"
    pem.write_bytes(certificates().server + certificates().key)
    monkeypatch.setattr(web_ui, "LIBRARIES", pem if has_libraries else tmp_path / "missing")
    flags = {"tls.certificate_file": str(pem), "tls.key_file": str(pem), **settings}
    gathered = await web_ui.gather(load(None, {}, flags).settings)
    facts = replace(GOOD, now=datetime.now(UTC) - timedelta(days=days_ago), web_ui=gathered)
    findings = list(web_ui.check_web_ui(facts))
    assert [finding.check for finding in findings] == ["web ui", "browser certificate"]
    warnings = [finding for finding in findings if finding.level is not Level.OK]
    assert [warning in found.message and bool(found.remedy) for found in warnings] == [True] * bool(
        warning
    )
