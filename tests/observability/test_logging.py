"""Log output: one line per event, levels, messages of libraries, and no secrets."""

from __future__ import annotations

import io
import json
import logging
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

import pytest
import structlog

from blixard.observability.logging import configure

SECRET = "s3cr3t" * 8
TOKEN = f"blx_0123456789ab_{SECRET}"


@pytest.fixture
def stream() -> Iterator[io.StringIO]:
    """A stream to configure; the process's logging is restored afterwards."""
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield io.StringIO()
    root.handlers[:] = handlers
    root.setLevel(level)
    logging.captureWarnings(False)
    structlog.reset_defaults()


def lines(stream: io.StringIO) -> list[dict[str, object]]:
    return [json.loads(line) for line in stream.getvalue().splitlines()]


def test_json_events_carry_time_level_logger_and_values(stream: io.StringIO) -> None:
    configure("info", "json", stream)
    structlog.get_logger("blixard.hypervisor").info("vm started", vm="web", vcpus=2)
    (event,) = lines(stream)
    assert str(event.pop("timestamp")).endswith("Z")
    assert event == {
        "event": "vm started",
        "level": "info",
        "logger": "blixard.hypervisor",
        "vm": "web",
        "vcpus": 2,
    }


def test_positional_arguments_are_formatted_and_redacted(stream: io.StringIO) -> None:
    configure("info", "json", stream)
    structlog.get_logger("blixard").info("domain %s sent %s", "web", TOKEN)
    (event,) = lines(stream)
    assert str(event["event"]).startswith("domain web sent ")
    assert SECRET not in stream.getvalue()


@pytest.mark.parametrize("form", ["text", "json"])
def test_no_secret_reaches_the_stream_by_any_path(
    stream: io.StringIO, form: Literal["text", "json"]
) -> None:
    configure("debug", form, stream)
    log = structlog.get_logger("blixard")
    log.info(f"got {TOKEN}", nested={"password": SECRET, "list": [TOKEN]}, error=ValueError(TOKEN))
    log.bind(user_data=SECRET).warning("bound")
    logging.getLogger("aiohttp.server").error(
        "header %s", f"Bearer {SECRET}", extra={"token": SECRET}
    )
    for logger in (log, logging.getLogger("grpc")):
        try:
            raise RuntimeError(TOKEN) from KeyError(TOKEN)
        except RuntimeError:
            logger.exception("failed")
    text = stream.getvalue()
    assert SECRET not in text
    assert text.count("RuntimeError: blx_0123456789ab_[redacted]") == 2
    assert "blx_0123456789ab_[redacted]" in text


def test_level_applies_to_blixard_and_to_libraries(stream: io.StringIO) -> None:
    configure("warning", "json", stream)
    for logger in (structlog.get_logger("blixard"), logging.getLogger("somebody")):
        logger.info("quiet")
        logger.warning("loud")
    assert [(event["logger"], event["event"]) for event in lines(stream)] == [
        ("blixard", "loud"),
        ("somebody", "loud"),
    ]


def test_access_lines_appear_only_when_debugging(stream: io.StringIO) -> None:
    configure("info", "json", stream)
    logging.getLogger("aiohttp.access").info("GET /")
    assert lines(stream) == []
    configure("debug", "json", stream)
    logging.getLogger("aiohttp.access").info("GET /")
    assert [event["event"] for event in lines(stream)] == ["GET /"]


def test_warnings_of_python_are_logged(stream: io.StringIO) -> None:
    configure("info", "json", stream)
    with warnings.catch_warnings():
        warnings.simplefilter("always")
        logging.captureWarnings(False)
        logging.captureWarnings(True)
        warnings.warn("old habit", stacklevel=1)
    assert "old habit" in str(lines(stream)[0]["event"])


def test_text_event_is_always_one_line(stream: io.StringIO) -> None:
    configure("info", "text", stream)
    structlog.get_logger("blixard").info("a\nb", name="c\r\n\x1b[31m\u2028d")
    text = stream.getvalue()
    assert len(text.splitlines()) == 1
    assert "a\\nb" in text
    assert "\x1b" not in text


def test_a_second_configuration_replaces_the_first(stream: io.StringIO) -> None:
    configure("info", "text", stream)
    second = io.StringIO()
    configure("info", "json", second)
    structlog.get_logger("blixard").info("once")
    assert stream.getvalue() == ""
    assert [event["event"] for event in lines(second)] == ["once"]


@pytest.mark.usefixtures("stream")
@pytest.mark.parametrize("is_journal", [True, False])
def test_each_line_for_the_journal_begins_with_its_priority(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_journal: bool
) -> None:
    file = tmp_path / "log"
    with file.open("w") as output:
        named = (file if is_journal else tmp_path).stat()
        monkeypatch.setenv("JOURNAL_STREAM", f"{named.st_dev}:{named.st_ino}")
        configure("debug", "text", output)
        log = structlog.get_logger("blixard.hypervisor")
        for method in (log.debug, log.info, log.warning):
            method("an event")
        log.error("with a traceback", exc_info=ValueError("its own line"))
    prefixes = [line[:3] for line in file.read_text().splitlines() if line.startswith("<")]
    assert prefixes == (["<7>", "<6>", "<4>", "<3>", "<3>"] if is_journal else [])
