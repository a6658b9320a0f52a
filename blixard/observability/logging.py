"""Configures logging: structlog for Blixard's events, with standard library loggers routed to it.

All output, including library messages and tracebacks, is redacted just before it is rendered.
"""

from __future__ import annotations

import logging
import os
import re
import sys
from collections import deque
from typing import Literal, TextIO

# structlog imports rich, if available, to colour tracebacks. Blixard prints plain tracebacks, so
# block that import, which would load 66 modules.
_rich: object = sys.modules.setdefault("rich", None)  # type: ignore[arg-type]

import structlog  # noqa: E402
from structlog.types import EventDict, Processor, WrappedLogger  # noqa: E402

from blixard.observability.redaction import redact_item  # noqa: E402

if _rich is None:
    del sys.modules["rich"]

Level = Literal["debug", "info", "warning", "error"]

# These loggers write a line per request or frame. Except at debug level, they are therefore limited
# to warnings and errors.
_NOISY_LOGGERS = ("aiohttp.access", "asyncio", "grpc")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_RESERVED_KEYS = ("_record", "_from_structlog")
# Pairs of a minimum log level and its syslog priority, most severe first; see sd-daemon(3).
_PRIORITIES = ((logging.CRITICAL, 2), (logging.ERROR, 3), (logging.WARNING, 4), (logging.INFO, 6))
_DEBUG_PRIORITY = 7
_RECENT_EVENTS = 2000
_RECENT_EVENT_CHARACTERS = 8192

_recent_events: deque[str] = deque(maxlen=_RECENT_EVENTS)


def recent_log() -> str:
    """Return the newest events of this process, wherever its log is sent."""
    return "".join(f"{event}\n" for event in _recent_events.copy())


class _RecordingHandler(logging.StreamHandler[TextIO]):
    """Keeps the newest events for `recent_log`."""

    def format(self, record: logging.LogRecord) -> str:
        text = super().format(record)
        _recent_events.append(text[:_RECENT_EVENT_CHARACTERS])
        return text


class _JournalHandler(_RecordingHandler):
    """Prefixes each line with its syslog priority, which journald strips and stores."""

    def format(self, record: logging.LogRecord) -> str:
        priorities = (priority for level, priority in _PRIORITIES if record.levelno >= level)
        prefix = f"<{next(priorities, _DEBUG_PRIORITY)}>"
        return prefix + super().format(record).replace("\n", f"\n{prefix}")


def _is_journal(stream: TextIO) -> bool:
    """Return whether the stream is connected to journald.

    The presence of JOURNAL_STREAM is not enough, because a process inherits that variable even if
    its output is redirected. The variable's device and inode must therefore match the stream. See
    systemd.exec(5).
    """
    try:
        status = os.fstat(stream.fileno())
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def configure(
    level: Level, log_format: Literal["text", "json"], stream: TextIO | None = None
) -> None:
    """Send all logging of this process to a stream. May be called again to reconfigure.

    :param stream: the destination, or None for standard error.
    :param log_format: ``text`` writes one line per event, with colours on a terminal. ``json``
        writes one object per line with ``timestamp`` (ISO 8601, UTC), ``level``, ``logger`` and
        ``event``.
    """
    stream = stream or sys.stderr
    shared: list[Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_logger_name,
        structlog.stdlib.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.StackInfoRenderer(),
    ]
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            structlog.stdlib.PositionalArgumentsFormatter(),
            *shared,
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=False,
    )
    handler = _JournalHandler(stream) if _is_journal(stream) else _RecordingHandler(stream)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=[*shared, structlog.stdlib.ExtraAdder()],
            processors=[
                structlog.stdlib.ProcessorFormatter.remove_processors_meta,
                structlog.processors.format_exc_info,
                redact_event,
                *_renderers(log_format, colors=log_format == "text" and stream.isatty()),
            ],
        )
    )
    root = logging.getLogger()
    for old in root.handlers[:]:
        root.removeHandler(old)
    root.addHandler(handler)
    root.setLevel(level.upper())
    for name in _NOISY_LOGGERS:
        logging.getLogger(name).setLevel(logging.DEBUG if level == "debug" else logging.WARNING)
    logging.captureWarnings(True)


def _renderers(log_format: str, *, colors: bool) -> list[Processor]:
    if log_format == "json":
        return [structlog.processors.JSONRenderer(ensure_ascii=False)]
    console = structlog.dev.ConsoleRenderer(
        colors=colors, exception_formatter=structlog.dev.plain_traceback
    )
    return [escape_controls, console]


def redact_event(logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
    """Hide secrets in every value of an event (a structlog processor)."""
    return {
        key: value if key in _RESERVED_KEYS else redact_item(key, value)
        for key, value in event.items()
    }


def escape_controls(logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
    """Escape control characters, so that a value cannot forge a log line or move the cursor.

    A structlog processor. Tracebacks and stacks keep their line breaks.
    """
    return {
        key: _CONTROL.sub(_escape_match, value)
        if isinstance(value, str) and key not in ("exception", "stack")
        else value
        for key, value in event.items()
    }


def _escape_match(match: re.Match[str]) -> str:
    return match[0].encode("unicode_escape").decode()
