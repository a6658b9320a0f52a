"""One place for all faults that need nothing special and leave nothing that stays."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from blixard.model.vm import WaitCondition
from tests.system.faults.environment import PATIENCE_SECONDS, Place, place

_running: list[tuple[ExitStack, Place]] = []


@contextmanager
def shared_place() -> Iterator[Place]:
    """The place of this process, empty. A fault that fails leaves the next a new one."""
    if not _running:
        stack = ExitStack()
        _running.append((stack, stack.enter_context(place())))
    _, here = _running[0]
    before = set(here.root.iterdir())
    try:
        yield here
        _empty(here)
    except BaseException:
        close()
        raise
    for path in (*(set(here.root.iterdir()) - before), *(here.root / "imports").iterdir()):
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()


def close() -> None:
    """End it, if there is one."""
    while _running:
        stack, _ = _running.pop()
        stack.close()


def _empty(here: Place) -> None:
    names = [vm.spec.name for vm in here.client.list_vms()]
    for name in names:
        here.client.delete_vm(name, force=True)
    for name in names:
        here.client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=PATIENCE_SECONDS)
    for image in here.client.images():
        here.client.delete_image(image.name, image.version)
