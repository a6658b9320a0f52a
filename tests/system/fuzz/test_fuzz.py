"""Runs a sample of the fuzzer, and checks that it finds planted bugs."""

from __future__ import annotations

import random

import pytest

pytest.importorskip("lxml.etree")

from blixard.model.base import Value
from blixard.model.errors import invalid
from tests.system.fuzz import targets
from tests.system.fuzz.__main__ import format_report, main
from tests.system.fuzz.run import fuzz
from tests.system.fuzz.targets import SCHEMA

SAMPLE = 20_000


@pytest.fixture(autouse=True)
def _schema() -> None:
    if not SCHEMA.exists():
        pytest.skip(f"{SCHEMA} is not installed")


@pytest.mark.slow
def test_random_sample_has_no_findings(pytestconfig: pytest.Config) -> None:
    seed = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**32)
    report = fuzz(SAMPLE, seed)
    assert not report.findings, format_report(report)
    assert not report.grew, format_report(report)
    # Each target must exercise both acceptance and rejection.
    for name in ("converter", "body", "agent", "frames"):
        assert report.accepted[name] > SAMPLE / 100, format_report(report)
        assert report.refused[name] > SAMPLE / 100, format_report(report)
    assert report.accepted["seed"] + report.accepted["xml"] > SAMPLE / 30, format_report(report)


def test_planted_bug_is_found_and_reproducible(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def broken(cls: type[Value], data: bytes) -> Value:
        raise KeyError(cls.__name__)

    monkeypatch.setattr(targets, "decode_request", broken)
    report = fuzz(200, 1)
    assert report.findings
    assert "KeyError" in report.findings[0]
    number = report.findings[0].split("--only ")[1].split(":")[0]
    with pytest.raises(KeyError):
        main(["--seed", "1", "--only", number])
    assert main(["--seed", "1", "--count", "200"]) == 1
    assert f"--only {number}" in capsys.readouterr().out


def test_oversized_error_message_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def echoing(cls: type[Value], data: bytes) -> Value:
        raise invalid("name", repr(bytes(10_000)))

    monkeypatch.setattr(targets, "decode_request", echoing)
    assert "an error of" in fuzz(200, 1).findings[0]


def test_xml_injection_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    real = targets.domain_xml
    monkeypatch.setattr(
        targets, "domain_xml", lambda *a, **k: real(*a, **k).replace("virtio", "<x/>")
    )
    assert any("XMLSyntaxError" in finding for finding in fuzz(400, 1).findings)


def test_the_same_seed_gives_the_same_inputs() -> None:
    first, second = fuzz(500, 5), fuzz(500, 5)
    assert (first.accepted, first.refused) == (second.accepted, second.refused)
    assert fuzz(500, 6).accepted != first.accepted
