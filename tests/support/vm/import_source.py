"""The source side of a live import behind a real sshd, with stand-ins for Proxmox's commands."""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from blixard.reconcile.importing.ssh_source import SOURCES_DIRECTORY
from tests.support.programs.daemon import ROOT
from tests.support.ssh.sshd import Sshd, make_key, sshd

NAME = "books"
PROGRAM = ROOT / "ansible_collections/blixard/core/roles/live_import/files/source"
_CONFIG = """\
boot: order=scsi0
cipassword: hunter2
ide2: none,media=cdrom
memory: 64
name: books
scsi0: local:104/root.qcow2,size=2M
scsi1: local-lvm:data,size=2M
scsihw: virtio-scsi-pci
"""
# The stand-ins follow qm(1), pvesm(1) and ha-manager(1).
_COMMANDS = {
    "qm": """
        case $1 in set | start | shutdown) [ ! -e lock ] || { echo is locked >&2; exit 255; } esac
        case $1 in
        config) cat config onboot; [ ! -e lock ] || cat lock ;;
        status) [ -e running ] && echo "status: running" || echo "status: stopped" ;;
        set) echo "${3#--}: $4" >"${3#--}" ;;
        shutdown) [ ! -e hung ] || { echo got timeout >&2; exit 255; }; rm running ;;
        guest) cat agent ;;
        start) touch running ;;
        unlock) rm lock ;;
        *) exit 255 ;;
        esac
    """,
    "pvesm": 'case $2 in ceph:*) echo "rbd:vms/disk" ;; *) echo "$PWD/${2##*[:/]}" ;; esac',
    "ha-manager": "cat ha",
}


class SourceHost:
    """A host with the running VM 104. `contents` has the data of each disk.

    `output` is what the last command has printed.
    """

    def __init__(self, home: Path, server: Sshd, data_dir: Path) -> None:
        self.home, self.server = home, server
        self.output = ""
        self.authorized_keys = home / "user.pub"
        self.node_directory = data_dir / SOURCES_DIRECTORY / NAME
        self.contents = {
            label: random.randbytes(1 << 20) + bytes(1 << 20) for label in ("scsi0", "scsi1")
        }
        shutil.copytree(PROGRAM, home / NAME)
        for name, script in _COMMANDS.items():
            (home / name).write_text(f"#!/bin/sh\ncd {home}\n{script}\n")
            (home / name).chmod(0o755)
        files = {"config": _CONFIG, "onboot": "onboot: 1\n", "running": "", "ha": ""}
        for name, text in files.items():
            (home / name).write_text(text)
        (home / "root").write_bytes(self.contents["scsi0"])
        (home / "data").write_bytes(self.contents["scsi1"])
        convert = ["qemu-img", "convert", "-f", "raw", "-O", "qcow2", "root", "root.qcow2"]
        subprocess.run(convert, cwd=home, check=True)
        self.node_directory.mkdir(parents=True)
        make_key(self.node_directory / "key")
        (self.node_directory / "known_hosts").write_text(f"source {server.host_key}\n")
        self.connect_through(server.port)

    def connect_through(self, port: int) -> None:
        config = f"HostName 127.0.0.1\nPort {port}\nUser {self.server.user}\n"
        (self.node_directory / "config").write_text(config)

    def run(self, *arguments: str) -> str:
        """Run a command of the source's program. Return its error, or '' on success."""
        environment = {
            "PATH": _path(self.home),
            "BLIXARD_AUTHORIZED_KEYS": str(self.authorized_keys),
        }
        command = [sys.executable, str(self.home / NAME), *arguments]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert bool(done.returncode) == bool(done.stderr), done
        self.output = done.stdout
        return done.stderr

    def prepare(self) -> str:
        key = (self.node_directory / "key.pub").read_text()
        return self.run("prepare", "104", self.server.user, key)

    def lock(self) -> None:
        assert not self.prepare()
        assert not self.run("lock", "5")


@contextmanager
def source_host(home: Path, data_dir: Path) -> Iterator[SourceHost]:
    """Run a source host, and give the node with `data_dir` the files to connect to it."""
    home.mkdir()
    with sshd(home, f"SetEnv PATH={_path(home)}") as server:
        yield SourceHost(home, server, data_dir)


def _path(home: Path) -> str:
    return f"{home}:{os.defpath}"
