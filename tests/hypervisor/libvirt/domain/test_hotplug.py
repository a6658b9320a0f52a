"""A failure in one hotplug step does not prevent the other steps."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError, Code

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.libvirt.domain.hotplug import run_all

NOT_RELEASED = BlixardError(
    Code.UNAVAILABLE, "has not released a NIC", field="nics", retry_after=5.0
)
NO_PORT = BlixardError(Code.FAILED_PRECONDITION, "has no port left")


def raising(error: BlixardError) -> None:
    raise error


def test_unreleased_device_does_not_block_other_changes() -> None:
    done: list[str] = []
    with pytest.raises(BlixardError) as caught:
        run_all(
            lambda: raising(NOT_RELEASED),
            lambda: done.append("sizes"),
            lambda: done.append("disks"),
        )
    assert done == ["sizes", "disks"]
    assert caught.value is NOT_RELEASED


def test_multiple_problems_are_combined_into_one_retryable_error() -> None:
    with pytest.raises(BlixardError) as caught:
        run_all(lambda: raising(NO_PORT), lambda: raising(NOT_RELEASED))
    assert caught.value.code is Code.UNAVAILABLE
    assert caught.value.message == "has no port left; has not released a NIC"
    assert caught.value.retry_after == 5.0


def test_other_failures_stop_the_update_immediately() -> None:
    done: list[str] = []
    with pytest.raises(OSError, match="gone"):
        run_all(lambda: (_ for _ in ()).throw(OSError("gone")), lambda: done.append("disks"))
    assert not done
