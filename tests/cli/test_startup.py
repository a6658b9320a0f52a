"""Checks which modules a command imports. ``python -m bench cli`` measures the resulting time."""

from __future__ import annotations

import subprocess
import sys

from blixard.cli import tree
from tests.support.programs.daemon import ROOT, DaemonProcess

PROGRAM = """
import sys
from blixard.cli.main import main
code = main(sys.argv[1:])
print(*sys.modules, file=sys.stderr)
sys.exit(code)
"""
SLOW = {
    "aioquic",
    "blixard.daemon",
    "blixard.state",
    "cryptography",
    "grpc",
    "paramiko",
    "rich",
    "structlog",
    "yaml",
}


def imported_by(*words: str) -> set[str]:
    command = [sys.executable, "-c", PROGRAM, *words]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    return set(done.stderr.split())


def command_modules(group: tree.Group = tree.ROOT) -> set[str]:
    found = set()
    for entries in group.sections.values():
        for entry in entries:
            if isinstance(entry, tree.Group):
                found |= command_modules(entry)
            else:
                found.add(f"blixard.cli.{entry.module}")
    return found


def test_help_imports_no_command_and_no_client() -> None:
    unwanted = (
        SLOW | command_modules() | {"aiohttp", "asyncio", "blixard.client", "google.protobuf"}
    )
    assert imported_by("--help") & unwanted == set()


def test_vm_list_imports_only_its_own_command(daemon: DaemonProcess) -> None:
    modules = imported_by("--endpoint", daemon.endpoint, "vm", "list")
    assert modules & (SLOW | command_modules()) == {"blixard.cli.vm.query"}


def test_a_grpc_endpoint_imports_no_http_client(daemon: DaemonProcess) -> None:
    assert "aiohttp" not in imported_by("--endpoint", daemon.grpc_endpoint, "vm", "list")
