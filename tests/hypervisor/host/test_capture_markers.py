"""A marker that fell, or that an upgrade lost, would misjudge the age of a disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host import capture_markers
from blixard.hypervisor.host.layout import Layout
from blixard.model.replicated.rollbacks import Marker


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    (tmp_path / "vms/web").mkdir(parents=True)
    return Layout(tmp_path)


def test_marker_does_not_fall_with_the_clock(layout: Layout) -> None:
    for at_ms, expected_ms in ((200, 200), (100, 200), (300, 300)):
        capture_markers.advance(layout, "vm-web", Marker(at_ms, "web.1"))
        assert capture_markers.load(layout, "vm-web") == Marker(expected_ms, "web.1")


def test_missing_or_damaged_marker_has_no_age(layout: Layout) -> None:
    assert capture_markers.load(layout, "vm-web") is None
    for content in (b"", b"\xff\xfe", b"soon"):
        layout.capture_marker("vm-web").write_bytes(content)
        assert capture_markers.load(layout, "vm-web") is None


def test_marker_of_0_19_moves_to_its_disk(layout: Layout, tmp_path: Path) -> None:
    capture_markers.advance(layout, "vm-web", Marker(200), in_former_place=True)
    assert (tmp_path / "captures/vm-web").read_bytes() == b"200\n"
    assert capture_markers.load(layout, "vm-web") == Marker(200)
    capture_markers.migrate(layout, "vm-web")
    assert (tmp_path / "vms/web/root.qcow2.age").read_bytes() == b"200\n"
    assert not list((tmp_path / "captures").iterdir())
