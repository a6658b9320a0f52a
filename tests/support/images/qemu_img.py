"""Substitutes another program for qemu-img."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from blixard.hypervisor.disks import qemu_img
from blixard.security.sandbox import Sandbox


@contextmanager
def replace_qemu_img(program: str, timeout_seconds: float = 60.0) -> Iterator[None]:
    """Run `program` instead, as the current user, because the sandbox user cannot read tmp_path."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(qemu_img, "QEMU_IMG", program)
        patch.setattr(qemu_img, "TIMEOUT_SECONDS", timeout_seconds)
        patch.setattr(qemu_img, "image_sandbox", lambda: Sandbox(None))
        yield
