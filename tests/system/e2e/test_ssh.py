"""The modules run on a remote node over SSH, and use that node's Unix socket."""

from __future__ import annotations

import getpass
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from tests.support.programs.daemon import DaemonProcess
from tests.system.e2e.conftest import Playbook

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]


@pytest.fixture(scope="module")
def ssh_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start a private sshd on loopback, and yield its inventory line."""
    sshd = shutil.which("sshd", path="/usr/sbin:/usr/bin")
    if sshd is None:
        pytest.skip("sshd is not installed")
    home = tmp_path_factory.mktemp("ssh")
    home.chmod(0o700)
    for name in ("host", "user"):
        keygen = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(home / name)]
        subprocess.run(keygen, check=True)
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    config = home / "sshd_config"
    config.write_text(
        f"Port {port}\nListenAddress 127.0.0.1\nHostKey {home}/host\nPidFile none\n"
        f"AuthorizedKeysFile {home}/user.pub\nStrictModes no\nUsePAM no\n"
        "PermitRootLogin yes\nPasswordAuthentication no\n"
        "Subsystem sftp internal-sftp\n"
    )
    Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
    server = subprocess.Popen([sshd, "-D", "-e", "-f", str(config)], stderr=subprocess.PIPE)
    assert server.stderr is not None
    while b"Server listening" not in (line := server.stderr.readline()):
        assert line, "sshd ended before it listened"
    try:
        yield (
            f"node ansible_host=127.0.0.1 ansible_port={port} ansible_user={getpass.getuser()} "
            f"ansible_ssh_private_key_file={home}/user ansible_python_interpreter={sys.executable}"
        )
    finally:
        server.terminate()
        server.wait()


def test_modules_run_on_a_remote_node_over_ssh(
    node: DaemonProcess, ssh_host: str, guest_image: Path, ansible: Playbook, tmp_path: Path
) -> None:
    inventory = tmp_path / "hosts"
    inventory.write_text(ssh_host + "\n")

    def on_node(module: str, arguments: str) -> str:
        # The task names the socket, because the environment variable applies only to the
        # controller.
        task = ("-m", module, "-a", f"endpoint={node.endpoint} {arguments}")
        command = ("ansible", "node", "-i", str(inventory), *task, "-vvv")
        result = ansible(*command, BLIXARD_ENDPOINT="unix:///nowhere")
        assert result.returncode == 0, result.stdout + result.stderr
        assert "ESTABLISH SSH CONNECTION" in result.stdout
        return result.stdout

    # `path` refers to the target host, which is this machine.
    shared = on_node("blixard.core.blixard_image", f"name=tiny-ssh path={guest_image}")
    assert "CHANGED" in shared
    vm = "name=e2e-ssh image=tiny-ssh memory=128MiB state=stopped"
    assert "CHANGED" in on_node("blixard.core.blixard_vm", vm)
    assert "CHANGED" not in on_node("blixard.core.blixard_vm", vm).split("PLAY RECAP")[0]
    with Client(endpoint=node.endpoint) as client:
        assert client.vm("e2e-ssh").status.state == "stopped"
    info = on_node("blixard.core.blixard_vm_info", "name=e2e-ssh")
    assert '"changed": false' in info
