"""A real Ceph cluster for a test, started by scripts/ceph."""

from __future__ import annotations

import dataclasses
import json
import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec import UNSET

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model.pool import PoolSpec
from blixard.model.pool_drivers import PoolDriver
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until

_SCRIPT = ROOT / "scripts" / "ceph"
_TIMEOUT_SECONDS = 1200  # the first start on a machine also installs the packages


class Ceph:
    """A cluster that starts with one OSD. `monitor` is the monitor's address and port."""

    def __init__(self, directory: Path, monitor: str) -> None:
        self.directory = directory
        self.monitor = monitor

    def __call__(self, *arguments: str) -> str:
        """Run the `ceph` command as the administrator, and return its output."""
        return _run("ceph", "--conf", self.directory / "ceph.conf", *arguments)

    def add_cephfs(self) -> None:
        """Start the metadata server `mds.a`, and create the file system `cephfs`."""
        _run(_SCRIPT, "add-cephfs", self.directory)

    def rbd(self, *arguments: str) -> str:
        """Run the `rbd` command as the administrator, and return its output."""
        return _run("rbd", "--conf", self.directory / "ceph.conf", *arguments)

    def add_rbd_pool(self, name: str = "vms") -> CephConnection:
        """Create an RBD pool, and a user of the same name that may use only this pool."""
        _run(_SCRIPT, "add-rbd", self.directory, name)
        return self.connection(name)

    def add_data_pool(self, connection: CephConnection) -> CephConnection:
        """Grow the cluster to three OSDs, and add an erasure-coded data pool to an RBD pool."""
        while not (self.directory / "osd.2").exists():
            _run(_SCRIPT, "add-osd", self.directory)
        _run(_SCRIPT, "add-data-pool", self.directory, connection.pool)
        wait_until(self._is_clean, "Ceph has placed all data", 300)
        return dataclasses.replace(connection, data_pool=f"{connection.pool}-data")

    def _is_clean(self) -> bool:
        states = json.loads(self("status", "--format=json"))["pgmap"]["pgs_by_state"]
        return [state["state_name"] for state in states] == ["active+clean"]

    def add_namespace(self, connection: CephConnection, name: str) -> CephConnection:
        """Create a namespace, and a user of the same name that may use nothing else."""
        self.rbd("namespace", "create", f"{connection.pool}/{name}")
        pools = filter(None, (connection.pool, connection.data_pool))
        osd = ", ".join(f"profile rbd pool={pool} namespace={name}" for pool in pools)
        key = self("auth", "get-or-create-key", f"client.{name}", "mon", "profile rbd", "osd", osd)
        return dataclasses.replace(connection, namespace=name, user=name, key=key.strip())

    def set_quota(self, pool: str, size_bytes: int) -> None:
        """Set a quota that the pool already exceeds, or 0 for none. Wait until Ceph enforces it."""
        self("osd", "pool", "set-quota", pool, "max_bytes", str(size_bytes))
        wait_until(lambda: self.is_full(pool) == bool(size_bytes), "the quota applies", 300)

    def is_full(self, pool: str) -> bool:
        """Return whether Ceph blocks writes to a pool."""
        pools = json.loads(self("osd", "pool", "ls", "detail", "--format=json"))
        return any(p["pool_name"] == pool and "full" in p["flags_names"] for p in pools)

    def connection(self, name: str) -> CephConnection:
        """Return the connection to a pool that `scripts/ceph add-rbd` has created."""
        key = (self.directory / f"{name}.key").read_text().strip()
        return CephConnection(
            pool_id="0123456789abcdef", monitors=(self.monitor,), pool=name, user=name, key=key
        )

    @contextmanager
    def hung_osd(self, number: int = 0) -> Iterator[None]:
        """Suspend an OSD, so that all reads and writes of its objects hang."""
        pid = int((self.directory / f"osd.{number}.pid").read_text())
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGCONT)

    @contextmanager
    def slow_osd(self, seconds: float) -> Iterator[None]:
        """Make the OSD wait before it handles each request."""
        setting = ("config", "set", "osd")
        self(*setting, "osd_debug_inject_dispatch_delay_duration", str(seconds))
        self(*setting, "osd_debug_inject_dispatch_delay_probability", "1")
        try:
            yield
        finally:
            self(*setting, "osd_debug_inject_dispatch_delay_probability", "0")


@contextmanager
def ceph_cluster(address: str = "127.0.0.1") -> Iterator[Ceph]:
    """Run a cluster without pools on one of this machine's addresses."""
    with socket.create_server((address, 0)) as probe:
        port = probe.getsockname()[1]
    with TemporaryDirectory() as parent:
        ceph = Ceph(Path(parent, "ceph"), f"{address}:{port}")
        try:
            _run(_SCRIPT, "up", ceph.directory, ceph.monitor)
            yield ceph
        finally:
            _run(_SCRIPT, "down", ceph.directory)


def rbd_pool_spec(connection: CephConnection, name: str = "ceph") -> PoolSpec:
    """Return the definition of a Blixard pool on that Ceph pool."""
    return PoolSpec(
        name=name,
        shared=True,
        driver=PoolDriver.RBD,
        ceph_monitors=connection.monitors,
        ceph_pool=connection.pool,
        ceph_user=connection.user,
        ceph_data_pool=connection.data_pool or UNSET,
        ceph_namespace=connection.namespace or UNSET,
        ceph_secure=connection.is_secure or UNSET,
    )


def _run(*command: str | Path) -> str:
    result = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=_TIMEOUT_SECONDS,
    )
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout
