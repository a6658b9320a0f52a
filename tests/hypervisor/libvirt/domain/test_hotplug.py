"""What one part of a running guest does to the others while it is brought to its definition."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError, Code

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.domain.hotplug import run_all

HELD = BlixardError(Code.UNAVAILABLE, "holds a card", field="nics", retry_after=5.0)
FULL = BlixardError(Code.FAILED_PRECONDITION, "has no port left")


def raising(error: BlixardError) -> None:
    raise error


def test_what_is_held_on_to_keeps_nothing_else_from_changing() -> None:
    done: list[str] = []
    with pytest.raises(BlixardError) as caught:
        run_all(lambda: raising(HELD), lambda: done.append("sizes"), lambda: done.append("disks"))
    assert done == ["sizes", "disks"]
    assert caught.value is HELD


def test_of_several_problems_all_are_told_and_it_is_tried_again() -> None:
    with pytest.raises(BlixardError) as caught:
        run_all(lambda: raising(FULL), lambda: raising(HELD))
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.message == "has no port left; holds a card"
    assert caught.value.retry_after == 5.0


def test_other_failures_end_it_at_once() -> None:
    done: list[str] = []
    with pytest.raises(OSError, match="gone"):
        run_all(lambda: (_ for _ in ()).throw(OSError("gone")), lambda: done.append("disks"))
    assert not done
