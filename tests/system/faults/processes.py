"""Faults of the daemon process: failed starts, suspension and clock jumps."""

from __future__ import annotations

import os
import re
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.model.errors import Code
from blixard.model.vm import VmSpec
from tests.support.clocks.offset_clock import STARTUP_CODE, set_offset
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory
from tests.system.faults.environment import Environment, daemon_environment, mounted, require
from tests.system.faults.shared_environment import shared_daemon

STOPPED_SECONDS = 30.0
DAY_SECONDS = 86_400


def port_in_use() -> str:
    """a port on which another process listens"""
    with socket.socket() as other, scratch_directory() as root:
        other.bind(("127.0.0.1", 0))
        other.listen()
        address = f"127.0.0.1:{other.getsockname()[1]}"
        message = ""
        for transport in ("http", "grpc"):
            settings = {f"transport.{transport}.bind_address": address}
            message = _refuses_to_start(DaemonProcess(root, settings=settings), address)
        daemon = DaemonProcess(root)
        daemon.start()  # the failed starts must not prevent a successful start
        require(daemon.stop() == 0, "the daemon exited with an error")
    return message


def bad_configuration() -> str:
    """bad configuration files: missing, a directory, not UTF-8, not TOML, invalid settings"""
    with scratch_directory() as root:
        message = ""
        for name, data in (
            ("missing", None),
            ("latin", b'[node]\nname = "\xe9"\n'),
            ("broken", b"[node\n"),
            ("unknown", b"[node]\nnom = 1\n"),
            ("wrong", b"[log]\nlevel = 7\n"),
            ("huge", b"[node]\nname = '" + b"x" * 100_000 + b"'\n"),
        ):
            path = root / f"{name}.toml"
            if data is not None:
                path.write_bytes(data)
            daemon = DaemonProcess(root, config=path, settings={"node.name": None})
            message = _refuses_to_start(daemon, str(path), code=78)
            require(len(message) < 2000, f"an error of {len(message)} characters")
        _refuses_to_start(DaemonProcess(root, config=root), str(root), code=78)
        require(not (root / "data").exists(), "a data directory was created")
    return message


def unwritable_data_dir() -> str:
    """a data directory on a read-only file system, and one that is a file"""
    with scratch_directory() as root, mounted(root, {"ro": "size=64k,ro"}):
        settings = {"node.data_dir": f"{root}/ro/data"}
        message = _refuses_to_start(DaemonProcess(root, settings=settings), f"{root}/ro/data")
        (root / "file").write_text("")
        settings = {"node.data_dir": f"{root}/file"}
        _refuses_to_start(DaemonProcess(root, settings=settings), f"{root}/file")
    return message


def _refuses_to_start(daemon: DaemonProcess, expected: str, *, code: int = 1) -> str:
    """Check that a daemon exits without serving, and return its last error."""
    try:
        daemon.start()
    except DaemonFailed as error:
        exit_code = daemon.wait()
        require(exit_code == code, f"exit code {exit_code}, not {code}: {error}")
    else:
        daemon.close()
        require(False, f"the daemon started despite {expected}")
    errors = [event["error"] for event in daemon.events if event["event"] == "failed to start"]
    last = str(errors[-1]) if errors else daemon.log.strip().splitlines()[-1]
    require(expected in daemon.log, f"the log does not contain {expected}:\n{daemon.log}")
    require("Traceback" not in daemon.log, daemon.log)
    require(not list(daemon.run_dir.glob("*.sock")), "a socket remains")
    return last


def stopped_daemon() -> str:
    """the daemon suspended (SIGSTOP) for 30 s while calls are in flight"""
    with shared_daemon() as env, env.expect_unchanged(), ThreadPoolExecutor(8) as threads:
        os.kill(env.daemon.pid, signal.SIGSTOP)
        began = time.monotonic()
        with Client(env.daemon.endpoint, retry=NEVER, timeout=120) as client:
            calls = [threads.submit(client.list_vms) for _ in range(8)]
            time.sleep(STOPPED_SECONDS)  # the duration of the suspension is the fault
            require(not any(call.done() for call in calls), "a stopped daemon answered")
            os.kill(env.daemon.pid, signal.SIGCONT)
            for call in calls:
                require(call.result(60) == (), "unexpected reply")
            waited = time.monotonic() - began
    return f"8 calls were answered after {waited:.0f} s, when the daemon continued"


def daemon_clock_jumps() -> str:
    """the daemon's clock set back by a day, then ahead by a day, then corrected"""
    with scratch_directory() as scratch:
        offset = scratch / "offset"
        with daemon_environment(prelude=STARTUP_CODE.format(path=str(offset))) as env:
            env.image()

            def create() -> object:
                return env.client.create_vm(VmSpec(name="web", image="disk:1"))

            with env.expect_unchanged():
                set_offset(offset, -DAY_SECONDS)
                back = env.expect_error(create, Code.INVALID_ARGUMENT, "future", field="request_id")
                set_offset(offset, DAY_SECONDS)
                ahead = env.expect_error(create, Code.INVALID_ARGUMENT, "older", field="request_id")
                set_offset(offset, 0)
            env.vm()
            # A change made while the clock is ahead must not expire stored results. They expire by
            # the age of the state, not by the clock.
            set_offset(offset, DAY_SECONDS)
            _volume_without_id(env, "ahead")
            set_offset(offset, 0)
            env.client.stop_vm("web")
            _volume_without_id(env, "after")
            require(env.daemon.stop() == 0, "the daemon exited with an error")
            env.daemon.start()
            require(len(env.client.list_vms()) == 1, "the VM is gone after the restart")
    message = f"back: {back} -- ahead: {ahead} -- corrected: no lasting effect"
    return re.sub(r"[0-9a-f]{8}-[0-9a-f-]+", "ID", message)


def _volume_without_id(env: Environment, name: str) -> None:
    body = b'{"name":"%s","size_mib":1}' % name.encode()
    got, reply = env.http_request("/v1/VolumeService/CreateVolume", body)
    require(got == 200, f"a call without an id: {got} {reply}")


FAULTS = (port_in_use, bad_configuration, unwritable_data_dir, stopped_daemon, daemon_clock_jumps)
