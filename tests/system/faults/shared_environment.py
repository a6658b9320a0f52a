"""A daemon shared by all faults that need no special settings and have no lasting effect."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from blixard.model.vm import WaitCondition
from tests.system.faults.environment import TIMEOUT_SECONDS, Environment, daemon_environment

_running: list[tuple[ExitStack, Environment]] = []


@contextmanager
def shared_daemon() -> Iterator[Environment]:
    """Yield this process's shared daemon, with no resources. A failure discards the daemon."""
    if not _running:
        stack = ExitStack()
        _running.append((stack, stack.enter_context(daemon_environment())))
    _, env = _running[0]
    before = set(env.root.iterdir())
    try:
        yield env
        _delete_resources(env)
    except BaseException:
        close()
        raise
    for path in (*(set(env.root.iterdir()) - before), *(env.root / "imports").iterdir()):
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()


def close() -> None:
    """Stop the shared daemon, if it is running."""
    while _running:
        stack, _ = _running.pop()
        stack.close()


def _delete_resources(env: Environment) -> None:
    names = [vm.spec.name for vm in env.client.list_vms()]
    for name in names:
        env.client.delete_vm(name, force=True)
    for name in names:
        env.client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)
    for image in env.client.images():
        env.client.delete_image(image.name, image.version)
