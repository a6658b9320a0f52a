"""Shared pytest configuration: test selection, and fixtures for real daemons."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack
from pathlib import Path
from threading import current_thread, main_thread
from typing import Any

import pytest
import structlog
from hypothesis import HealthCheck, settings

from blixard.fileio import strict_paths
from blixard.hypervisor.ceph.connection import CephConnection
from tests.support.programs import command
from tests.support.programs.daemon import DaemonProcess, scratch_directory, use_fork_servers
from tests.support.storage.ceph import Ceph, ceph_cluster

# Hundreds of processes, including every daemon, import the same code. Always cache bytecode for
# them, even if the environment disables the cache.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False
strict_paths.install()  # as the programs do, whose code many tests run in this process

TEARDOWN_SECONDS = 180
STARTING = frozenset({"daemons", "spawn", "complete", "begin"})
"""Fixtures that start blixardd, blixard or Ansible, which costs a second or more each time."""
EXPENSIVE_FILES = frozenset(
    Path(__file__).parent / line
    for line in Path(__file__).with_name("expensive-files.txt").read_text().splitlines()
    if not line.startswith("#")
)

pytest_plugins = tuple(f"tests.support.runner.{name}" for name in ("cpu_time", "legs", "skips"))


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    # The machine may be busy, so no test depends on absolute time. The number of inputs that a
    # strategy filters out is also random.
    chance = [HealthCheck.too_slow, HealthCheck.filter_too_much]
    profile = settings(deadline=None, suppress_health_check=chance)
    if (seed := config.getoption("--seed")) is not None:
        # The seed alone selects the examples, without those that earlier runs have stored.
        config.option.hypothesis_seed = seed
        profile = settings(profile, database=None, derandomize=False)
    settings.register_profile("blixard", profile)
    settings.load_profile("blixard")
    # In-process nodes log as text. Use plain tracebacks: rendering one with all its variables takes
    # a second.
    *processors, _ = structlog.get_config()["processors"]
    plain = structlog.dev.ConsoleRenderer(
        colors=False, exception_formatter=structlog.dev.plain_traceback
    )
    structlog.configure(processors=[*processors, plain])
    # A shell starts background jobs with SIGINT ignored, and child processes inherit that. They
    # would then never receive a SIGINT that a test sends.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_collection() -> None:
    gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop() -> None:
    # Ten thousand tests and their modules live until the end, so garbage collection can skip them.
    gc.freeze()
    gc.set_threshold(20_000)  # collect rarely: most of a test's objects are freed by then
    gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown() -> Generator[None, None, None]:
    """Limit the teardown after a failure, when the alarm of pytest-timeout is no longer set.

    The fixtures of a test that has timed out can wait forever for the work that the test left.
    """
    if signal.getitimer(signal.ITIMER_REAL)[0] or current_thread() is not main_thread():
        return (yield)
    previous = signal.signal(signal.SIGALRM, lambda *_: pytest.fail("the teardown timed out"))
    signal.setitimer(signal.ITIMER_REAL, TEARDOWN_SECONDS, TEARDOWN_SECONDS)
    try:
        return (yield)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fast", action="store_true", help="leave out the tests marked slow")
    parser.addoption("--long", action="store_true", help="run the suites marked long too")
    parser.addoption("--benchmarks", action="store_true", help="run the tests marked benchmark too")
    parser.addoption(
        "--seed", type=int, help="seed of Hypothesis and the randomised suites (default: drawn)"
    )
    parser.addoption(
        "--short-cpu-probe",
        action="store_true",
        help="in tests/hypervisor, libvirt reads the CPU flags of each new QEMU with one query",
    )


def pytest_itemcollected(item: pytest.Item) -> None:
    if not STARTING.isdisjoint(getattr(item, "fixturenames", ())):
        item.add_marker(pytest.mark.programs)
    if item.path in EXPENSIVE_FILES:
        item.add_marker(pytest.mark.expensive)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    chosen, others = [], []
    for item in items:
        is_wanted = config.getoption("--benchmarks") or not item.get_closest_marker("benchmark")
        (chosen if is_wanted else others).append(item)
    if others:
        config.hook.pytest_deselected(items=others)
        items[:] = chosen
    # An explicit marker expression overrides --long and --fast.
    if config.getoption("-m"):
        return
    for item in items:
        if "long" in item.keywords and not config.getoption("--long"):
            item.add_marker(pytest.mark.skip(reason="a long suite: --long runs it"))
        if "slow" in item.keywords and config.getoption("--fast"):
            item.add_marker(pytest.mark.skip(reason="left out by --fast"))


@pytest.fixture(scope="session", autouse=True)
def forked_programs(pytestconfig: pytest.Config) -> Iterator[None]:
    """Start daemons and commands from fork servers, unless --long is given."""
    with ExitStack() as stack:
        if not pytestconfig.getoption("--long"):
            stack.enter_context(use_fork_servers())
            stack.enter_context(command.use_fork_server())
        yield


@pytest.fixture(scope="session", autouse=True)
def no_vendor_images() -> Iterator[None]:
    """Keep the nodes in this process from pulling a missing image from its vendor."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("blixard.config.image_catalog.BUILT_IN", ())
        yield


class Daemons:
    """Creates daemons under one temporary directory, and kills those still running at the end."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._made: list[DaemonProcess] = []

    def __call__(self, directory: str = "", **options: Any) -> DaemonProcess:
        """Return a daemon that has not been started. The options are passed to DaemonProcess.

        Two daemons with the same `directory` share their data and their sockets.
        """
        root = self.root / (directory or f"d{len(self._made)}")
        root.mkdir(mode=0o711, exist_ok=True)
        daemon = DaemonProcess(root, **options)
        self._made.append(daemon)
        return daemon

    def close(self) -> None:
        for daemon in self._made:
            daemon.close()
            print(f"--- log of {daemon.name} in {daemon.root} ---\n{daemon.log}")


@pytest.fixture
def daemons() -> Iterator[Daemons]:
    """A factory of real daemons. A failing test shows their logs."""
    with scratch_directory() as root:
        made = Daemons(root)
        try:
            yield made
        finally:
            made.close()


@pytest.fixture
def daemon(daemons: Daemons) -> DaemonProcess:
    """A running daemon with the fake backend."""
    made = daemons()
    made.start()
    return made


@pytest.fixture(scope="session")
def ceph() -> Iterator[Ceph]:
    """A Ceph cluster that the tests of one process share."""
    with ceph_cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def rbd_pool(ceph: Ceph) -> CephConnection:
    """An RBD pool that the tests of one process share. A test removes its own images."""
    return ceph.add_rbd_pool()
