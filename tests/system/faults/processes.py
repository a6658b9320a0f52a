"""The daemon itself: what it cannot start with, and being stopped under way."""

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
from tests.system.faults.environment import Place, mounted, place, require
from tests.system.faults.shared_environment import shared_place

STOPPED_SECONDS = 30.0
DAY_SECONDS = 86_400


def port_in_use() -> str:
    """a port that somebody else listens on, and sockets of a daemon that runs"""
    with socket.socket() as other, scratch_directory() as root:
        other.bind(("127.0.0.1", 0))
        other.listen()
        address = f"127.0.0.1:{other.getsockname()[1]}"
        said = ""
        for wire in ("http", "grpc"):
            settings = {f"transport.{wire}.bind_address": address}
            said = _refuses_to_start(DaemonProcess(root, settings=settings), address)
        daemon = DaemonProcess(root)
        daemon.start()  # what the failed starts left does not stand in its way
        require(daemon.stop() == 0, "the daemon did not end well")
    return said


def bad_configuration() -> str:
    """configurations that cannot be read: missing, a directory, not UTF-8, not TOML, wrong"""
    with scratch_directory() as root:
        said = ""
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
            said = _refuses_to_start(daemon, str(path), code=78)
            require(len(said) < 2000, f"an error of {len(said)} characters")
        _refuses_to_start(DaemonProcess(root, config=root), str(root), code=78)
        require(not (root / "data").exists(), "a data directory was made")
    return said


def unwritable_data_dir() -> str:
    """a data directory on a read-only file system, and one that is a file"""
    with scratch_directory() as root, mounted(root, {"ro": "size=64k,ro"}):
        settings = {"node.data_dir": f"{root}/ro/data"}
        said = _refuses_to_start(DaemonProcess(root, settings=settings), f"{root}/ro/data")
        (root / "file").write_text("")
        settings = {"node.data_dir": f"{root}/file"}
        _refuses_to_start(DaemonProcess(root, settings=settings), f"{root}/file")
    return said


def _refuses_to_start(daemon: DaemonProcess, says: str, *, code: int = 1) -> str:
    """The last line of a daemon that ends without serving."""
    try:
        daemon.start()
    except DaemonFailed as error:
        ended = daemon.wait()
        require(ended == code, f"exit code {ended}, not {code}: {error}")
    else:
        daemon.close()
        require(False, f"it started, in spite of {says}")
    why = [one["error"] for one in daemon.events if one["event"] == "cannot start"]
    last = str(why[-1]) if why else daemon.log.strip().splitlines()[-1]
    require(says in daemon.log, f"it does not say {says}:\n{daemon.log}")
    require("Traceback" not in daemon.log, daemon.log)
    require(not list(daemon.run_dir.glob("*.sock")), "a socket is left")
    return last


def stopped_daemon() -> str:
    """the daemon stopped (SIGSTOP) for 30 s with calls under way"""
    with shared_place() as here, here.unharmed(), ThreadPoolExecutor(8) as threads:
        os.kill(here.daemon.pid, signal.SIGSTOP)
        began = time.monotonic()
        with Client(here.daemon.endpoint, retry=NEVER, timeout=120) as client:
            calls = [threads.submit(client.list_vms) for _ in range(8)]
            time.sleep(STOPPED_SECONDS)  # the length of the stop is the fault
            require(not any(call.done() for call in calls), "a stopped daemon answered")
            os.kill(here.daemon.pid, signal.SIGCONT)
            for call in calls:
                require(call.result(60) == (), "another answer")
            waited = time.monotonic() - began
    return f"8 calls were answered after {waited:.0f} s, when it went on"


def clock_aside() -> str:
    """the daemon's clock set a day back, right again, a day ahead, and right again"""
    with scratch_directory() as scratch:
        offset = scratch / "offset"
        with place(prelude=STARTUP_CODE.format(path=str(offset))) as here:
            here.image()

            def create() -> object:
                return here.client.create_vm(VmSpec(name="web", image="disk:1"))

            with here.unharmed():
                set_offset(offset, -DAY_SECONDS)
                back = here.refused(create, Code.INVALID_ARGUMENT, "future", field="request_id")
                set_offset(offset, DAY_SECONDS)
                ahead = here.refused(create, Code.INVALID_ARGUMENT, "older", field="request_id")
                set_offset(offset, 0)
            here.vm()
            # A change made while the clock is ahead has nothing forgotten: results go by the age of
            # the state, not by clocks.
            set_offset(offset, DAY_SECONDS)
            _volume_without_id(here, "ahead")
            set_offset(offset, 0)
            here.client.stop_vm("web")
            _volume_without_id(here, "after")
            require(here.daemon.stop() == 0, "the daemon did not end well")
            here.daemon.start()
            require(len(here.client.list_vms()) == 1, "the VM is gone after the restart")
    said = f"back: {back} -- ahead: {ahead} -- right again: all as before"
    return re.sub(r"[0-9a-f]{8}-[0-9a-f-]+", "ID", said)


def _volume_without_id(here: Place, name: str) -> None:
    wanted = b'{"name":"%s","size_mib":1}' % name.encode()
    got, reply = here.ask("/v1/VolumeService/CreateVolume", wanted)
    require(got == 200, f"a call without an id: {got} {reply}")


FAULTS = (port_in_use, bad_configuration, unwritable_data_dir, stopped_daemon, clock_aside)
