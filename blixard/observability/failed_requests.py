"""Keeps this process's most recent failed requests for the support archive.

The audit log has only changes and denials, and so lacks a request that a quota or a plan refused.
"""

from __future__ import annotations

import json
import time
from collections import defaultdict, deque
from itertools import chain

from blixard.model.errors import BlixardError, Code
from blixard.observability.redaction import redact_text

REQUESTS_PER_CODE = 50
_MESSAGE_CHARACTERS_MAX = 500
# A parser's message can quote the text that it rejects.
_CONFIDENTIAL_FIELDS = ("user_data", "network_config", "password", "headers", "url", "ceph_key")

# Playbooks look up missing resources all the time, which must not displace the rarer errors.
_lines: dict[Code, deque[str]] = defaultdict(lambda: deque(maxlen=REQUESTS_PER_CODE))


def record_failure(method: str, caller: str, error: BlixardError) -> None:
    """Record an error. The request itself is not kept, because it can contain secrets."""
    is_confidential = any(name in error.field for name in _CONFIDENTIAL_FIELDS)
    entry = {
        "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "method": method,
        "caller": caller,
        "code": error.code,
        "field": error.field[:_MESSAGE_CHARACTERS_MAX],
        "message": "" if is_confidential else redact_text(error.message)[:_MESSAGE_CHARACTERS_MAX],
    }
    _lines[error.code].append(json.dumps(entry) + "\n")


def recent_failures() -> str:
    """Return one JSON object per line, oldest first."""
    return "".join(sorted(chain.from_iterable(_lines.values())))
