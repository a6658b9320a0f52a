"""Every command of the tutorial runs as written, on bare hosts and with a real cloud-init guest.

The last two steps install packages in their guests, which cannot reach a mirror from the lab.
tests/collection/usage/test_example_site.py runs those steps.
"""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from tests.support.programs.daemon import ROOT
from tests.system.lab.tutorial_reader import HOSTS, Reader, tutorial_reader, tutorial_steps

READ_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def test_the_example_inventory_and_five_commands_lead_to_the_login() -> None:
    steps = tutorial_steps()
    assert list(steps) == list(range(1, 12)), "each step needs a test that runs it"
    inventory = (ROOT / "inventories/example.yml").read_text().removeprefix("---\n")
    assert steps[1] == f"cat >~/hosts.yml <<'END'\n{inventory}END\n"
    commands = re.split(r"[\n;&|]+", (steps[2] + steps[3]).strip())
    assert len(commands) <= 5
    assert commands[-1].startswith("ssh debian@")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(5400)
@pytest.mark.sampled(1)
@pytest.mark.parametrize("user", ["root", "deploy"])
def test_every_command_runs(user: str) -> None:
    with tutorial_reader(user) as reader:
        reader.run(1)
        assert f"ssh debian@{reader.guest_address}" in reader.run(2)
        with reader.start(3) as session:
            try:
                check_session_survives_reboots(reader, session)
            finally:
                session.kill()
        check_backups_and_tenant(reader)
        reader.run(9)


def run_in_session(session: subprocess.Popen[str], command: str) -> str:
    """Type a command into the open SSH session, and return its output as one line."""
    assert session.stdin and session.stdout
    print(f"echo result: $({command})", file=session.stdin, flush=True)
    for line in session.stdout:
        print(line, end="", flush=True)
        if line.startswith("result:"):
            return line.removeprefix("result:").strip()
    raise AssertionError("the SSH session has ended")


def check_session_survives_reboots(reader: Reader, session: subprocess.Popen[str]) -> None:
    assert run_in_session(session, "hostname") == "web1"
    assert run_in_session(session, "cloud-init status --wait").endswith("status: done")
    guest_boot = run_in_session(session, READ_BOOT_ID)
    host_boots = {host: reader.lab.run_on(host, READ_BOOT_ID) for host in HOSTS}

    reader.run(4)
    assert run_in_session(session, READ_BOOT_ID) == guest_boot
    output = reader.run(5)
    assert run_in_session(session, READ_BOOT_ID) == guest_boot
    for host in HOSTS:
        assert reader.lab.run_on(host, READ_BOOT_ID) != host_boots[host]
    assert set(re.findall(r"changed=(\d+)", output.partition("--check --diff")[2])) == {"0"}


def check_backups_and_tenant(reader: Reader) -> None:
    output = "".join(reader.run(step) for step in (6, 7, 8))
    listed = json.loads(reader.lab.run_on("node1", "blixard vm list --output json"))
    vms = {vm["spec"]["name"]: vm for vm in listed}
    states = {name: vm["status"]["state"] for name, vm in vms.items()}
    assert states == {"web1": "running", "web1-restored": "stopped", "acme1": "stopped"}
    assert vms["web1"]["spec"]["protect"]["copies"] == 1
    assert vms["web1"]["spec"]["ha"] == "restart"
    assert "nightly" in reader.lab.run_on("node1", "blixard vm backup schedule list")

    assert "quota" in output.partition("blixard vm create acme2")[2].partition("+ echo")[0]
    team_list = output.rpartition("blixard vm list")[2].partition("blixard quota list")[0]
    assert "acme1" in team_list
    assert "web1" not in team_list
