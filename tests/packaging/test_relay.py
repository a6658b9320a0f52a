"""The relay's systemd unit, and the parts of the role blixard.core.relay that need no systemd."""

from __future__ import annotations

import grp
import json
import os
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest

from blixard.transport.relay.server.config import load_config
from blixard.transport.relay.server.files import read_access
from blixard.transport.relay.server.initial_files import create_missing
from tests.support.programs.daemon import ROOT

UNIT = ROOT / "packaging" / "systemd" / "blixard-relay.service"
needs_systemd = pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd")


def run(*command: str | Path, **options: object) -> tuple[int, str]:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    return done.returncode, done.stdout + done.stderr


@needs_systemd
def test_the_unit_is_well_formed_and_confined(tmp_path: Path) -> None:
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/usr/bin/blixard", str(shutil.which("true"))))
    assert UNIT.name not in run("systemd-analyze", "verify", "--man=no", unit)[1]
    # The threshold is in tenths. An unconfined service scores 96.
    code, output = run("systemd-analyze", "security", "--offline=true", "--threshold=17", UNIT)
    assert code == 0, output


@needs_systemd
def test_sysusers_creates_the_units_user(tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    run("systemd-sysusers", f"--root={tmp_path}", ROOT / "packaging/sysusers.d/blixard-relay.conf")
    for setting, file in (("User", "passwd"), ("Group", "group")):
        name = (tmp_path / "etc" / file).read_text().partition(":")[0]
        assert f"{setting}={name}" in UNIT.read_text().splitlines()


def play(tmp_path: Path, tasks_from: str, *flags: str, **variables: object) -> tuple[int, str]:
    """Run one task file of the role on this machine, with all paths below `tmp_path`."""
    program = tmp_path / "bin" / "blixard"
    program.parent.mkdir(exist_ok=True)
    program.write_text(f'#!/bin/sh\ncd {ROOT} && exec {sys.executable} -m blixard.cli "$@"\n')
    program.chmod(0o755)
    role = {"name": "blixard.core.relay", "tasks_from": tasks_from}
    tasks = [{"ansible.builtin.include_role": role}]
    (tmp_path / "play.yml").write_text(
        json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": tasks}])
    )
    variables = {
        "ansible_connection": "local",
        "ansible_python_interpreter": sys.executable,
        "blixard_relay_home": str(tmp_path),
        "blixard_relay_directory": str(tmp_path / "relay"),
        "blixard_relay_node_directory": str(tmp_path / "node"),
        "blixard_relay_group": grp.getgrgid(os.getgid()).gr_name,
        **variables,
    }
    places = {"ANSIBLE_HOME": str(tmp_path), "ANSIBLE_COLLECTIONS_PATH": str(ROOT)}
    return run(
        *(Path(sys.executable).with_name("ansible-playbook"), "-v", "--diff", *flags),
        *("--inventory=localhost,a,b", f"--extra-vars={json.dumps(variables)}", "play.yml"),
        env=os.environ | places,
        cwd=tmp_path,
    )


@pytest.mark.long
def test_the_role_writes_valid_files_once_and_prints_no_token(tmp_path: Path) -> None:
    token, peer_id = "a-token-of-the-operator", "ab" * 32
    variables = {
        "blixard_relay_names": ["relay.example", "192.0.2.1"],
        "blixard_relay_tokens": [token],
        "blixard_relay_peer_ids": [peer_id],
        "blixard_relay_port": 8443,
        "blixard_relay_settings": {"limits": {"connections": 7}, "address": "::"},
    }
    code, output = play(tmp_path, "files", **variables)
    assert (code, token in output) == (0, False), output
    config = load_config(tmp_path / "relay" / "relay.toml")
    assert (config.address, config.port, config.limits.connections) == ("::", 8443, 7)
    assert (read_access(config).tokens, read_access(config).peer_ids) == ((token,), {peer_id})
    for flags in ((), ("--check",)):
        assert "changed=0 " in play(tmp_path, "files", *flags, **variables)[1]

    assert play(tmp_path, "files", **variables | {"blixard_relay_tokens": []})[0] == 0
    assert read_access(load_config(tmp_path / "relay" / "relay.toml")).tokens == ()


@pytest.mark.long
def test_a_node_gets_all_cas_and_the_token_that_all_relays_accept(tmp_path: Path) -> None:
    for name in "ab":
        create_missing(tmp_path / name, [name], 443, datetime.now(UTC))
    variables = {
        "blixard_relay_hosts": ["a", "b"],
        "blixard_relay_directory": f"{tmp_path}/{{{{ item }}}}",
    }
    code, output = play(tmp_path, "node", **variables)
    assert code and "no token in common" in output, output

    token = "the-token-of-both-relays"
    for name in "ab":
        with (tmp_path / name / "tokens").open("a") as file:
            file.write(f"# a comment\n{token}  # another\n")
    code, output = play(tmp_path, "node", **variables)
    assert (code, token in output) == (0, False), output
    assert (tmp_path / "node" / "token").read_text() == f"{token}\n"
    cas = [(tmp_path / name / "ca.pem").read_text() for name in "ab"]
    assert (tmp_path / "node" / "ca.pem").read_text() == "".join(cas)
