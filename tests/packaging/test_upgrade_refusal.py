"""The package and the node role refuse a cluster from before the last release."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from ansible_collections.blixard.core.roles.node.files import upgrade_survey
from blixard.model.replicated.commands import OLDEST_SERVED_LEVEL
from scripts.release.deb import preinst
from tests.support.programs.ansible_variables import local_environment
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.compatibility.version import RELEASES, V0_5, V0_16, V0_18

pytestmark = pytest.mark.programs


class Installation:
    """A host's files below a directory, with a daemon that uses them."""

    def __init__(self, root: Path, program: Path) -> None:
        self.root, self.daemon = root, DaemonProcess(root, program=program)
        self.settings = root / "etc/blixard/blixard.toml"
        self.record = root / upgrade_survey.RECORD
        self._home = root / "opt/blixard"
        for directory in ("etc/blixard", "usr/bin", "opt/blixard/bin"):
            (root / directory).mkdir(parents=True)
        self.settings.write_text(
            f'[node]\ndata_dir = "{self.daemon.data_dir}"\nrun_dir = "{self.daemon.run_dir}"\n'
        )
        (root / "usr/bin/blixardd").symlink_to(self._home / "bin/blixardd")
        self._write_program("usr/bin/systemctl", f'echo "$*" >>{root}/systemctl.log; {SHOW_UNIT}')
        self.install(program)

    def install(self, program: Path) -> None:
        package = self._home / "lib/python3.11/site-packages/blixard"
        package.parent.mkdir(parents=True, exist_ok=True)
        package.unlink(missing_ok=True)
        package.symlink_to(program / "blixard")
        python = f"PYTHONPATH={program} exec {sys.executable}"
        self._write_program("opt/blixard/bin/python", f'{python} "$@"')
        endpoint = f"--endpoint {self.daemon.endpoint}"
        self._write_program("usr/bin/blixard", f'{python} -m blixard.cli {endpoint} "$@"')

    def _write_program(self, path: str, script: str) -> None:
        (self.root / path).write_text(f"#!/bin/sh\n{script}\n")
        (self.root / path).chmod(0o755)

    def start(self) -> None:
        self.daemon.start()
        wait_until(lambda: upgrade_survey.survey(self.root)["members"], "the node is a member")

    def run_cli(self, *arguments: str) -> None:
        subprocess.run([self.root / "usr/bin/blixard", *arguments], cwd=self.root, check=True)

    def preinst_refusal(self, *arguments: str, joint: str = "no") -> str:
        """Return the reason for which the package refuses, or '' if it would be installed."""
        done = subprocess.run(
            ["sh", "-c", preinst(), "preinst", *(arguments or ("upgrade", "0.19.0"))],
            env=os.environ | {"DPKG_ROOT": str(self.root), "BLIXARD_JOINT_UPGRADE": joint},
            capture_output=True,
            text=True,
            check=False,
        )
        assert bool(done.returncode) == bool(done.stderr), done.stderr
        return done.stderr

    def run_role(self, file: str, **variables: object) -> tuple[int, str]:
        task = {"ansible.builtin.include_role": {"name": "blixard.core.node", "tasks_from": file}}
        return self.run_play({"hosts": "all", "gather_facts": False, "tasks": [task]}, **variables)

    def run_play(
        self, play: dict[str, object], other_hosts: str = "", **variables: object
    ) -> tuple[int, str]:
        play["environment"] = {"PATH": f"{self.root}/usr/bin:/usr/bin:/bin"}
        (self.root / "play.yml").write_text(json.dumps([play]))
        (self.root / "hosts").write_text(f"[blixard]\nn1 ansible_connection=local\n{other_hosts}")
        defaults = {
            "ansible_python_interpreter": sys.executable,
            "blixard_root": str(self.root),
            "blixard_deb": __file__,
            "blixard_disarm_attempts": 1,
        }
        done = subprocess.run(
            [
                *(Path(sys.executable).with_name("ansible-playbook"), "-i", "hosts"),
                *("-e", json.dumps(defaults | variables), "play.yml"),
            ],
            env=local_environment(self.root, ANSIBLE_COLLECTIONS_PATH=str(ROOT)),
            cwd=self.root,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    def begin_joint_upgrade(self, **variables: object) -> tuple[int, str]:
        return self.run_role("upgrade_begin", blixard_joint_upgrade=True, **variables)

    def is_armed(self) -> object:
        return upgrade_survey.survey(self.root)["is_armed"]

    def was_told_to_stop(self) -> bool:
        return "stop blixardd" in upgrade_survey.read_text(self.root / "systemctl.log")


SHOW_UNIT = r"[ $1 != show ] || printf 'LoadState=loaded\nActiveState=active\n'"
Install = Callable[[Path], Installation]


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_version(V0_16.commit, tmp_path_factory.mktemp("old") / "source")


@pytest.fixture(scope="module")
def last(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_version(RELEASES[-1].commit, tmp_path_factory.mktemp("last") / "source")


@pytest.fixture
def install(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Install]:
    hosts: list[Installation] = []

    def create(program: Path) -> Installation:
        hosts.append(Installation(tmp_path_factory.mktemp("host"), program))
        return hosts[-1]

    yield create
    for host in hosts:
        host.daemon.close()


def test_survey_has_the_oldest_level_of_the_daemon() -> None:
    assert upgrade_survey.OLDEST_SERVED_LEVEL == OLDEST_SERVED_LEVEL


def test_package_refuses_an_old_cluster(install: Install, old: Path, last: Path) -> None:
    host = install(old)
    assert not host.preinst_refusal(), "a client or a relay has no cluster"
    host.start()
    assert "BLIXARD_JOINT_UPGRADE=yes apt install" in host.preinst_refusal()
    assert "still running" in host.preinst_refusal(joint="yes")
    host.daemon.stop()
    assert "too old" in host.preinst_refusal()
    assert not host.preinst_refusal(joint="yes")

    host.install(last)
    assert "too old" in host.preinst_refusal(), "the last release has not enabled its level"

    (host.root / "usr/bin/blixardd").unlink()
    assert "too old" in host.preinst_refusal("install", "0.16.0")
    assert not host.preinst_refusal("upgrade", "0.19.0")


def test_package_accepts_the_last_release(install: Install, last: Path) -> None:
    host = install(last)
    host.start()
    assert not host.preinst_refusal()
    host.daemon.stop()
    assert not host.preinst_refusal()

    (host.daemon.data_dir / "raft").rename(host.daemon.data_dir / "etcd")
    assert "level is unknown" in host.preinst_refusal()
    assert "No daemon responds" in host.run_role("level_check")[1]
    host.install(ROOT)
    assert not host.preinst_refusal()


@pytest.mark.slow
def test_role_stops_an_old_cluster_only_for_a_joint_upgrade(install: Install, old: Path) -> None:
    host = install(old)
    host.start()
    for file, is_requested in (("upgrade_begin", False), ("level_check", True)):
        code, output = host.run_role(file, blixard_joint_upgrade=is_requested)
        assert code and "to 0.19.0 first" in output and "blixard_joint_upgrade=true" in output
    assert "do not exist" in host.begin_joint_upgrade(blixard_deb="missing.deb")[1]
    assert host.is_armed() and not host.record.exists() and not host.was_told_to_stop()

    for _ in range(2):  # The second run finds the cluster disarmed.
        code, output = host.begin_joint_upgrade()
        assert code == 0, output
        assert not host.is_armed() and host.was_told_to_stop()
        assert json.loads(host.record.read_text())["arm_ha"] is True


@pytest.mark.slow
def test_joint_upgrade_continues_only_with_all_members_and_no_armed_vm(
    install: Install, old: Path
) -> None:
    host = install(old)
    host.start()
    host.run_cli("cluster", "ha", "disarm")
    assert host.begin_joint_upgrade()[0] == 0
    record = json.loads(host.record.read_text())
    assert record["arm_ha"] is False
    host.daemon.stop()
    (host.root / "systemctl.log").unlink()

    host.record.write_text(json.dumps(record | {"members": ["n1", "n2"]}))
    assert "blixard cluster remove n2" in host.begin_joint_upgrade()[1]
    host.record.write_text(json.dumps(record))
    instructions = host.daemon.run_dir / "guard/instructions"
    instructions.parent.mkdir(exist_ok=True)
    instructions.write_text("guarded 0c6b1f6e-6d52-4f0e-9d0b-0d3f4c1a2b3c\n")
    assert "still armed" in host.begin_joint_upgrade()[1]
    assert not host.was_told_to_stop()

    instructions.unlink()
    host.install(ROOT)
    assert "is unfinished" in host.run_role("upgrade_begin")[1]
    assert host.begin_joint_upgrade()[0] == 0
    assert host.was_told_to_stop()


@pytest.mark.slow
def test_joint_upgrade_of_the_first_release_needs_no_high_availability(
    install: Install, tmp_path: Path
) -> None:
    host = install(extract_version(V0_5.commit, tmp_path / "source"))
    host.start()
    code, output = host.begin_joint_upgrade()
    assert code == 0, output
    assert host.was_told_to_stop()
    record = json.loads(host.record.read_text())
    assert record == {"node": "n1", "members": ["n1"], "level": 7, "arm_ha": False}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_joint", "refusal"),
    [(True, "These hosts are unreachable: n2"), (False, "n2: the host is unreachable")],
    ids=["joint", "rolling"],
)
def test_upgrade_explains_that_a_host_is_unreachable(
    install: Install, old: Path, last: Path, is_joint: bool, refusal: str
) -> None:
    host = install(old if is_joint else last)
    host.start()
    playbook = ROOT / "ansible_collections/blixard/core/playbooks/rolling_upgrade.yml"
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        code, output = host.run_play(
            yaml.safe_load(playbook.read_text())[0],
            f"n2 ansible_host=127.0.0.1 ansible_port={closed.getsockname()[1]}",
            ansible_become=False,
            blixard_joint_upgrade=is_joint,
            blixard_settings={"node": {"name": "n1", "run_dir": str(host.daemon.run_dir)}},
        )
    assert code and refusal in output, output
    assert not host.record.exists() and not host.was_told_to_stop()


@pytest.mark.slow
def test_joint_upgrade_respects_the_maintenance_lock(install: Install, tmp_path: Path) -> None:
    host = install(extract_version(V0_18.commit, tmp_path / "source"))
    host.start()
    host.run_cli("node", "lock", "acquire", "alice")
    assert "alice holds the maintenance lock" in host.begin_joint_upgrade()[1]
    assert host.is_armed() and not host.was_told_to_stop()
