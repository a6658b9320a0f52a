"""docs/guides/nat.md agrees with the relay's settings, metrics and messages."""

from __future__ import annotations

import json
import re
from pathlib import Path

import msgspec

from blixard.transport.relay.server.config import RelayConfig
from blixard.transport.relay.server.metrics import RelayMetrics

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/guides/nat.md").read_text()


def rows(heading: str, pattern: str) -> list[str]:
    section = PAGE.partition(f"\n### {heading}\n")[2].partition("\n##")[0]
    return re.findall(pattern, section, re.MULTILINE)


def test_each_setting_is_listed_with_its_default() -> None:
    settings = msgspec.to_builtins(RelayConfig())
    settings |= settings.pop("limits")
    listed = dict(rows("Configuration", r"^\| `(\w+)` \| `(.+?)` \|"))
    assert listed == {name: json.dumps(value) for name, value in settings.items()}


def test_each_metric_is_listed() -> None:
    names = {
        family.name + ("_total" if family.type == "counter" else "")
        for family in RelayMetrics().registry.collect()
        if family.name.startswith("blixard_")
    }
    assert set(rows("Metrics", r"^\| `(\w+)` \|")) == names


def test_the_quoted_messages_exist() -> None:
    source = "".join(path.read_text() for path in (ROOT / "blixard/transport/relay").glob("*.py"))
    quotes = rows("Troubleshooting", r"^\| `(.+?)` \|")
    assert quotes
    assert [quote for quote in quotes if quote not in source] == []
