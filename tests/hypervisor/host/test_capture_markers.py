"""A marker that fell would make an intact disk look rolled back."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.host import capture_markers
from blixard.hypervisor.host.layout import Layout


def test_marker_does_not_fall_with_the_clock(tmp_path: Path) -> None:
    layout = Layout(tmp_path)
    for at_ms, expected_ms in ((200, 200), (100, 200), (300, 300)):
        capture_markers.advance(layout, "vm-web", at_ms)
        assert capture_markers.load(layout, "vm-web") == expected_ms
