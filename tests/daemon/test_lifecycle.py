"""Startup, startup failures and shutdown of the daemon, observed from outside the process."""

from __future__ import annotations

import json
import signal
import socket
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.support.network import no_dns
from tests.support.programs.daemon import DaemonFailed, DaemonProcess

ORIGINAL_CONFIG = """\
[transport]
mode = "dual"

[transport.grpc]
bind_address = "0.0.0.0:7001"
max_message_size = 4194304

[transport.iroh]
enabled = true
home_relay = "https://relay.iroh.network"
alpn_protocols = ["blixard/vm/1", "blixard/vm-image/1"]

[transport.strategy]
prefer_iroh_for = ["health", "status", "monitoring", "vm_ops", "vm_images"]
raft_transport = "always_grpc"
fallback_to_grpc = true

[p2p]
enable_image_sharing = true
image_cache_dir = "/var/lib/blixard/images"
max_cache_size_gb = 100
"""
NO_LIBVIRT = {"vm.backend": "libvirt", "vm.libvirt_uri": "qemu:///system?socket=/nonexistent/sock"}


def startup_error(daemon: DaemonProcess) -> str:
    """Start a daemon that must exit with code 1, and return the error that it logged."""
    daemon.launch()
    assert daemon.wait() == 1, daemon.log
    found = [event for event in daemon.events if event["event"] == "failed to start"]
    assert len(found) == 1, daemon.log
    assert "Traceback" not in daemon.log
    return str(found[0]["error"])


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize("transport", ["http", "grpc"])
def test_port_in_use_is_reported(daemons: Daemons, transport: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        daemon = daemons(settings={f"transport.{transport}.bind_address": address})
        assert address in startup_error(daemon)
    # The failed start leaves nothing that blocks the next start.
    daemon.start()
    assert daemon.stop() == 0


def test_a_second_daemon_on_the_same_data_is_refused(
    daemons: Daemons, daemon: DaemonProcess
) -> None:
    second = daemons(
        name="n2", settings={"node.data_dir": str(daemon.data_dir), "node.name": daemon.name}
    )
    error = startup_error(second)
    assert str(daemon.data_dir) in error
    assert f"pid {daemon.pid}" in error
    with Client(daemon.endpoint) as client:
        assert client.health().healthy


def test_a_second_daemon_on_the_same_sockets_is_refused(
    daemons: Daemons, daemon: DaemonProcess
) -> None:
    second = daemons(name="n2", settings={"node.run_dir": str(daemon.run_dir)})
    assert "api.sock" in startup_error(second)
    with Client(daemon.endpoint) as client:
        assert client.health().healthy


def test_data_directory_that_cannot_be_created_is_reported(daemons: Daemons) -> None:
    daemon = daemons()
    daemon.data_dir.write_text("a file")
    assert str(daemon.data_dir) in startup_error(daemon)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_a_running_daemon_cleanly(
    daemon: DaemonProcess, number: signal.Signals
) -> None:
    assert daemon.stop(number) == 0
    assert daemon.events[-1]["event"] == "stopped"
    assert not (daemon.run_dir / "api.sock").exists()
    assert not (daemon.run_dir / "grpc.sock").exists()


@pytest.mark.parametrize("transport", ["endpoint", "grpc_endpoint"])
def test_signal_ends_long_running_calls(
    daemon: DaemonProcess, tmp_path: Path, transport: str
) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(bytes(2**20))
    with (
        Client(getattr(daemon, transport), retry=NEVER) as client,
        ThreadPoolExecutor(2) as threads,
    ):
        client.upload_image(disk, "disk", "1")
        client.create_vm(VmSpec(name="vm", image="disk:1"), power=Power.RUNNING)
        client.wait_vm("vm", [WaitCondition.RUNNING])
        waiting = threads.submit(client.wait_vm, "vm", [WaitCondition.STOPPED], timeout_seconds=600)
        console = client.console("vm", follow=True)
        assert b"booted" in next(console)  # the earlier wait has now started too
        following = threads.submit(lambda: list(console))
        assert daemon.stop() == 0
        with pytest.raises(BlixardError) as refusal:
            waiting.result(30)
        with pytest.raises(BlixardError) as interrupted:
            following.result(30)
        for error in (refusal.value, interrupted.value):
            assert (error.code, "this node is stopping" in error.message) == (
                Code.UNAVAILABLE,
                True,
            )
    assert daemon.events[-1]["event"] == "stopped"
    assert "Traceback" not in daemon.log


def test_signal_during_imports_stops_the_daemon_cleanly(daemons: Daemons) -> None:
    # The prelude sends the signal at the first import that follows the handlers' installation.
    daemon = daemons(
        prelude="""
import os, signal, sys
class Late:
    def find_spec(self, name, path=None, target=None):
        if name == "blixard.daemon.wiring":
            os.kill(os.getpid(), signal.SIGTERM)
sys.meta_path.insert(0, Late())
"""
    )
    daemon.launch()
    assert daemon.wait() == 0, daemon.log
    assert daemon.events[-1]["event"] == "stopped"


def test_signal_during_recovery_stops_the_daemon_cleanly(daemons: Daemons) -> None:
    daemon = daemons()
    daemon.launch()
    daemon.wait_event("consensus_recovered")
    assert daemon.stop() == 0
    assert daemon.events[-1]["event"] == "stopped"


def test_unready_daemon_reports_why_and_stops_on_a_signal(daemons: Daemons) -> None:
    pytest.importorskip("libvirt")
    daemon = daemons(settings=NO_LIBVIRT)
    daemon.launch()
    daemon.wait_event("waiting for the hypervisor")
    with Client(daemon.endpoint) as client:
        health = client.health()
        assert not health.healthy
        assert "/nonexistent/sock" in health.message
    status, body = get(daemon, "/ready")
    assert (status, "/nonexistent/sock" in body) == (503, True)
    assert get(daemon, "/health")[0] == 200
    command = [sys.executable, "-m", "blixard.cli", "--endpoint", daemon.endpoint, "status"]
    shown = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (shown.returncode, shown.stderr) == (1, "")
    assert shown.stdout.startswith(" ready     no: ") and "/nonexistent/sock" in shown.stdout
    assert "is not ready" in shown.stdout
    with Client(daemon.endpoint, retry=NEVER) as client, pytest.raises(BlixardError) as refusal:
        client.list_vms()
    assert refusal.value.code is Code.UNAVAILABLE
    assert "not ready" in refusal.value.message
    with pytest.raises(DaemonFailed, match="not ready in time"):
        daemon.wait_ready(seconds=0.1)
    assert daemon.stop() == 0
    assert daemon.events[-1]["event"] == "stopped"


def test_daemon_notifies_systemd_while_it_waits_for_libvirt(daemons: Daemons) -> None:
    pytest.importorskip("libvirt")
    daemon = daemons(
        settings=NO_LIBVIRT,
        prelude="from blixard.daemon import main as m; m.READY_DEADLINE_SECONDS = 0.1",
    )
    daemon.launch()
    notification = daemon.wait_notification("READY=1")
    assert "STATUS=serving" not in notification
    while "/nonexistent/sock" not in notification:
        notification = daemon.wait_notification("STATUS=")
    with Client(daemon.endpoint) as client:
        assert not client.health().healthy
    assert daemon.stop() == 0


def get(daemon: DaemonProcess, path: str) -> tuple[int, str]:
    """Send a GET over the Unix socket with curl, and return (status, body)."""
    result = subprocess.run(
        ["curl", "-sS", "-w", "\n%{http_code}", "--unix-socket", str(daemon.run_dir / "api.sock"),
         f"http://localhost{path}"],
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    body, _, status = result.stdout.rpartition("\n")
    return int(status), body


def test_bad_configuration_names_file_and_key(daemons: Daemons, tmp_path: Path) -> None:
    config = tmp_path / "bad.toml"
    config.write_text('[vm]\nbackend = "fake"\nstop_timeout_seconds = "soon"\n')
    daemon = daemons(config=config)
    daemon.launch()
    assert daemon.wait() == 78
    assert f"{config}: vm.stop_timeout_seconds" in daemon.log
    assert "Traceback" not in daemon.log
    assert not daemon.data_dir.exists()


def test_original_example_configuration_starts_the_daemon(daemons: Daemons, tmp_path: Path) -> None:
    config = tmp_path / "seed.toml"
    config.write_text(ORIGINAL_CONFIG)
    settings = {"p2p.image_cache_dir": str(tmp_path / "images"), **no_dns.SETTINGS}
    daemon = daemons(config=config, settings=settings, prelude=no_dns.PRELUDE)
    daemon.start()
    assert daemon.wait_event("connecting to a relay")["relay"] == "https://relay.iroh.network"
    assert "refused by the test" in daemon.wait_event("not connected to a relay")["why"]
    with Client(daemon.endpoint) as client:
        assert client.status().leader == daemon.name


def test_sockets_and_directories_have_their_modes(daemon: DaemonProcess) -> None:
    for name in ("api.sock", "grpc.sock"):
        found = (daemon.run_dir / name).stat()
        assert stat.S_ISSOCK(found.st_mode)
        assert stat.S_IMODE(found.st_mode) == 0o660
    assert mode(daemon.run_dir) == 0o750
    assert mode(daemon.data_dir) == 0o711
    assert mode(daemon.data_dir / "raft") == 0o700
    assert mode(daemon.data_dir / "pki") == 0o700
    for path in (daemon.data_dir / "pki").iterdir():
        if b"PRIVATE KEY" in path.read_bytes():
            assert mode(path) & 0o077 == 0, path
    public = daemon.data_dir / "ca.pem"
    assert mode(public) == 0o644
    assert b"PRIVATE" not in public.read_bytes()


def test_each_line_of_the_log_is_json(daemon: DaemonProcess) -> None:
    daemon.stop()
    lines = daemon.log.splitlines()
    assert len(lines) >= 3
    for line in lines:
        assert {"timestamp", "level", "logger", "event"} <= json.loads(line).keys()
