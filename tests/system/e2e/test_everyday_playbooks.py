"""The manual's Molecule scenario and patching playbook, over SSH on Debian with cloud-init."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from blixard.client import Client
from tests.collection.usage.manual_files import example, user_shell, write_role
from tests.support.programs.daemon import ROOT
from tests.system.e2e.test_cloud_guest import SECONDS, USER_DATA, User, new_key
from tests.system.e2e.test_nat import namespaced_daemon

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(3600)]

# The second job would change the first job's file, if both jobs used one VM.
ROLE_TASKS = """
- ansible.builtin.copy: {content: "{{ role_path }}", dest: /etc/job, mode: "0600"}
- ansible.builtin.assert:
    that: [ansible_facts.hostname == 'debian13', ansible_facts.devices.vdb is defined]
"""
BREAK_SSHD = "echo patched >/etc/data; echo Typo >>/etc/ssh/sshd_config; systemctl restart ssh ||:"


@pytest.fixture(scope="module")
def user() -> Iterator[User]:
    image = ROOT / ".cache" / "guest" / "cloud-debian.qcow2"
    subprocess.run([ROOT / "scripts" / "cloud-image", image], check=True, stdin=subprocess.DEVNULL)
    with namespaced_daemon() as node, Client(endpoint=node.endpoint) as client:
        user = User(node, client)
        user.run("image", "import", image, "--name", "debian", "--version", "13")
        yield user


def run_on_host(user: User, directory: Path, line: str, *, fails: bool = False) -> str:
    """Run a shell command on the node, from where the network nat is reachable."""
    shell = user_shell(user.node.root, user.node.endpoint)
    command = user.node.host.entering("env", "-C", str(directory), "sh", "-c", line)
    output = shell.run(*command, fails=fails, timeout=2 * SECONDS, ANSIBLE_TIMEOUT="120")
    print(output)
    return output


def test_two_molecule_jobs_run_at_once_and_leave_nothing(user: User) -> None:
    roles = [write_role(user.node.root / job / "web", ROLE_TASKS) for job in ("first", "second")]
    line = example("molecule.md", "sh")
    with ThreadPoolExecutor() as pool:
        for output in pool.map(lambda role: run_on_host(user, role, line), roles):
            assert output.count("All assertions passed") == 2, "in converge and in idempotence"
    assert user.run("vm", "list", "-q") + user.run("volume", "list", "-q") == ""


def test_a_patch_that_breaks_sshd_is_reverted_to_the_snapshot_of_its_run(user: User) -> None:
    home = user.node.root
    key = new_key(home / "key", "ed25519")
    (home / "own.yaml").write_text(USER_DATA)
    (home / "patch.yml").write_text(example("patching.md", "yaml"))
    (home / "blixard.yml").write_text("plugin: blixard.core.blixard\n")
    user.run(
        *("vm", "create", "web1", "--image", "debian:13", "--memory", "512M"),
        *("--ssh-key", f"{key}.pub", "--user-data", home / "own.yaml"),
        *("--nic", "network=nat,forward=2222:22"),
    )
    user.wait_for_boot("web1")
    patch = (
        f"ansible-playbook -i blixard.yml -u debian --private-key {key} patch.yml "
        f"--ssh-common-args '-o StrictHostKeyChecking=accept-new -o UserKnownHostsFile={home}/ssh'"
    )
    run_on_host(user, home, patch)
    user.shell("web1", "echo between the runs >/etc/data")

    output = run_on_host(user, home, f"{patch} -e 'patch_command=\"{BREAK_SSHD}\"'", fails=True)
    _, newest = user.client.snapshots("web1").snapshots
    assert "UNREACHABLE" in output and f"web1 reverted to {newest.name} " in output
    assert user.ssh(key, "cat /etc/data").stdout == "between the runs\n"
