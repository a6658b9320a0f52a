"""IPMI with the real ipmitool against OpenIPMI's BMC simulator, and with a scripted ipmitool."""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.bmc import controller, fence_agents, identity
from blixard.bmc.login import Login
from blixard.model.errors import BlixardError
from blixard.model.replicated.bmc import BmcSettings, BmcState, FenceAgent
from tests.support.waiting import until

PASSWORD = "s3cret-password"
UUID = "4c4c4544-0042-3510-8052-b7c04f4e3332"
SETTINGS = BmcSettings(agent=FenceAgent.IPMILAN, address="127.0.0.1", username="blixard")
LAN_CONF = """\
name "bmc"
set_working_mc 0x20
startlan 1
  addr 127.0.0.1 {port}
  priv_limit admin
  guid {guid}
endlan
chassis_control "{chassis}"
user 2 true "blixard" "{password}" operator 10 md5
"""
COMMANDS = """\
mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02
mc_enable 0x20
"""
CHASSIS = """\
if [ "$1" = set ]; then touch "$0.off"
elif [ -e "$0.off" ]; then echo power:0; else echo power:1; fi
"""


def write_script(path: Path, body: str) -> Path:
    path.write_text(f"#!/bin/sh\nPATH=/usr/bin:/bin\n{body}\n")
    path.chmod(0o755)
    return path


@pytest.fixture
def set_ipmitool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], Path]:
    """Return a function that installs a script as ipmitool. The script records its arguments."""
    monkeypatch.setattr("blixard.bmc.login.PROGRAM_PATH", str(tmp_path))
    return lambda body: write_script(tmp_path / "ipmitool", f'echo "$@" >>"$0.log"\n{body}')


@pytest.fixture
def simulator(tmp_path: Path, set_ipmitool: Callable[[str], Path]) -> Iterator[BmcSettings]:
    if not (shutil.which("ipmi_sim") and (ipmitool := shutil.which("ipmitool"))):
        pytest.skip("needs the packages ipmitool and openipmi")
    set_ipmitool(f'exec {ipmitool} "$@"')
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    chassis = write_script(tmp_path / "chassis", CHASSIS)
    (tmp_path / "lan.conf").write_text(
        LAN_CONF.format(port=port, guid=UUID.replace("-", ""), chassis=chassis, password=PASSWORD)
    )
    (tmp_path / "commands").write_text(COMMANDS)
    command = ["ipmi_sim", "-n", "-c", "lan.conf", "-f", "commands", "-s", str(tmp_path)]
    with subprocess.Popen(command, cwd=tmp_path) as process:
        yield replace(SETTINGS, port=port, cipher_suite=3)
        process.kill()


@pytest.mark.long
async def test_host_is_identified_and_powered_off(simulator: BmcSettings) -> None:
    login = Login(simulator, PASSWORD)
    await until(
        lambda: controller.check(login, [UUID]),
        "the simulator answers",
        60,
        holds=lambda result: result.state is BmcState.VERIFIED,
    )
    with pytest.raises(BlixardError, match="Unable to establish"):
        await fence_agents.power_off(Login(simulator, "wrong"))
    assert not await controller.is_off(login, UUID)
    await fence_agents.power_off(login)
    assert await controller.is_off(login, UUID)


async def test_password_is_never_an_argument(set_ipmitool: Callable[[str], Path]) -> None:
    script = set_ipmitool(
        f'[ "$IPMI_PASSWORD" = "{PASSWORD}" ] && echo "System GUID: {UUID}\nChassis Power is off"'
    )
    login = Login(SETTINGS, PASSWORD)
    await fence_agents.power_off(login)
    assert await controller.is_off(login, UUID)
    arguments = script.with_suffix(".log").read_text()
    assert "-L OPERATOR chassis power off" in arguments
    assert "s3cret" not in arguments


@pytest.mark.parametrize(
    "body", ["true", "echo Chassis Power is off; false", "echo Chassis Power is on"]
)
async def test_power_off_needs_a_definite_answer(
    set_ipmitool: Callable[[str], Path], monkeypatch: pytest.MonkeyPatch, body: str
) -> None:
    monkeypatch.setattr(fence_agents, "POWER_OFF_WAIT_SECONDS", 0.2)
    set_ipmitool(f'case "$*" in *status) {body} ;; esac')
    with pytest.raises(BlixardError, match=r"gave no answer|is still on"):
        await fence_agents.power_off(Login(SETTINGS, PASSWORD))


@pytest.mark.parametrize("cipher_suite", [0, 3])
async def test_timeout_suggests_a_cipher_suite_unless_one_is_set(
    set_ipmitool: Callable[[str], Path], monkeypatch: pytest.MonkeyPatch, cipher_suite: int
) -> None:
    monkeypatch.setattr(identity, "TIMEOUT_SECONDS", 0.1)
    set_ipmitool("exec sleep 600")
    with pytest.raises(BlixardError, match="no response") as timeout:
        await identity.bmc_ids(Login(replace(SETTINGS, cipher_suite=cipher_suite), PASSWORD))
    assert ("--cipher-suite 3" in timeout.value.message) == (not cipher_suite)
