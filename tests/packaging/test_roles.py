"""The parts of the collection's roles that run without a real host."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tomllib
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.programs.ansible_variables import local_environment
from tests.support.programs.daemon import ROOT, DaemonProcess

ROLES = ROOT / "ansible_collections" / "blixard" / "core" / "roles"
SETTINGS = {
    "node": {"name": "n1", "labels": {"rack": "a1", "example.org/zone": 'ü "x"'}},
    "networks": {"lan": {"bridge": "br0"}},
    "images": {"import_dirs": ["/srv/a", "/srv/b"], "scrub_interval_hours": 0},
    "p2p": {"enable_image_sharing": False},
}


@pytest.mark.programs
def test_template_renders_settings_of_every_type(tmp_path: Path) -> None:
    written, variables = tmp_path / "blixard.toml", tmp_path / "variables.json"
    variables.write_text(json.dumps({"blixard_settings": SETTINGS}))
    source = ROLES / "node" / "templates" / "blixard.toml.j2"
    done = subprocess.run(
        [
            Path(sys.executable).with_name("ansible"),
            "localhost",
            "--connection=local",
            "--module-name=ansible.builtin.template",
            f"--args=src={source} dest={written}",
            f"--extra-vars=@{ROLES}/node/defaults/main.yml",
            f"--extra-vars=@{ROLES}/node/vars/main.yml",
            f"--extra-vars=@{variables}",
        ],
        env=local_environment(tmp_path),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert tomllib.loads(written.read_text()) == SETTINGS


@pytest.mark.programs
def test_unit_override_makes_protected_backup_stores_writable(tmp_path: Path) -> None:
    written, variables = tmp_path / "backups.conf", tmp_path / "variables.json"
    stores = {"nas": "/mnt/nas", "here": "/var/backups/für 100%", "other": "/optional"}
    variables.write_text(json.dumps({"blixard_settings": {"backup": {"stores": stores}}}))
    source = ROLES / "node" / "templates" / "backups.conf.j2"
    subprocess.run(
        [
            *(Path(sys.executable).with_name("ansible"), "localhost", "--connection=local"),
            *("--module-name=ansible.builtin.template", f"--args=src={source} dest={written}"),
            f"--extra-vars=@{ROLES}/node/defaults/main.yml",
            *(f"--extra-vars=@{ROLES}/node/vars/main.yml", f"--extra-vars=@{variables}"),
        ],
        env=local_environment(tmp_path),
        cwd=tmp_path,
        check=True,
    )
    lines = written.read_text().splitlines()
    assert lines[1:] == ["[Service]", 'ReadWritePaths="-/var/backups/für 100%%"']


def test_readiness_check_passes_when_the_daemon_is_serving(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    play = tmp_path / "play.yml"
    variables = {"blixard_socket": str(daemon.run_dir / "api.sock")}
    tasks = [{"ansible.builtin.include_tasks": str(ROLES / "node" / "tasks" / "ready.yml")}]
    hosts = {"hosts": "localhost", "gather_facts": False, "vars": variables, "tasks": tasks}
    play.write_text(json.dumps([hosts]))
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "--connection=local", play],
        env=local_environment(tmp_path),
        cwd=tmp_path, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


def install(tmp_path: Path, home: Path, **variables: str) -> str:
    """Run the node role's installation of a wheel into ``home``, and return the output."""
    play = tmp_path / "play.yml"
    chosen = {
        "ansible_python_interpreter": sys.executable,
        "blixard_home": str(home),
        "blixard_wheel": "blixard-1-py3-none-any.whl",
        "blixard_wheelhouse": "",
        **variables,
    }
    tasks = [{"ansible.builtin.include_tasks": str(ROLES / "node" / "tasks" / "venv.yml")}]
    play.write_text(
        json.dumps([{"hosts": "localhost", "gather_facts": False, "vars": chosen, "tasks": tasks}])
    )
    done = subprocess.run(
        [
            Path(sys.executable).with_name("ansible-playbook"),
            "--connection=local",
            "--inventory=localhost,",
            "-v",
            play,
        ],
        env=local_environment(tmp_path),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.programs
def test_package_index_password_is_not_logged(tmp_path: Path) -> None:
    pip, seen = tmp_path / "bin" / "pip", tmp_path / "seen"
    pip.parent.mkdir()
    pip.write_text(f'#!/bin/sh\necho "$PIP_INDEX_URL" > {seen}\nexit 1\n')
    pip.chmod(0o755)
    index = "https://ci:correct-horse@packages.example/simple"
    output = install(tmp_path, tmp_path, blixard_index_url=index)
    assert seen.read_text().strip() == index, output
    assert "correct-horse" not in output


@pytest.mark.programs
@pytest.mark.parametrize("unit", ["libvirtd.service", "virtqemud.service"])
def test_libvirt_gets_the_hook_of_the_installed_version(tmp_path: Path, unit: str) -> None:
    wheel, hook = tmp_path / "1" / "share" / "blixard", tmp_path / "qemu.d" / "blixard"
    shutil.copytree(ROOT / "packaging" / "libvirt", wheel / "libvirt")
    systemctl, seen = tmp_path / "bin" / "systemctl", tmp_path / "seen"
    systemctl.parent.mkdir()
    systemctl.write_text(
        f'#!/bin/sh\ncase "$*" in\nshow*{unit}) echo active ;;\nshow*) echo inactive ;;\n'
        f'*) test -x {hook} && echo "$@" >>{seen} ;;\nesac\n'
    )
    systemctl.chmod(0o755)
    play = tmp_path / "play.yml"
    tasks = [{"ansible.builtin.include_tasks": str(ROLES / "node" / "tasks" / "hook.yml")}]
    hosts = {
        "hosts": "localhost",
        "gather_facts": False,
        "vars": {
            "ansible_python_interpreter": sys.executable,
            "blixard_home": str(tmp_path / "1"),
            "blixard_hook": str(hook),
        },
        "environment": {"PATH": f"{systemctl.parent}:{os.environ['PATH']}"},
        "tasks": tasks,
    }
    play.write_text(json.dumps([hosts, hosts]))
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "--connection=local", play],
        env=local_environment(tmp_path),
        cwd=tmp_path, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert os.access(hook, os.X_OK)
    assert seen.read_text() == f"try-reload-or-restart {unit}\n"


def write_wheel(directory: Path, name: str, version: str, *needs: str, **shared: str) -> None:
    """Write a wheel that has no modules, only dependencies and shared data."""
    directory.mkdir(parents=True, exist_ok=True)
    info = f"{name}-{version}.dist-info"
    files = {
        f"{info}/METADATA": "\n".join(
            ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}", "Provides-Extra: ssh"]
            + [f"Requires-Dist: {need}" for need in needs]
        ),
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        **{f"{name}-{version}.data/data/share/{path}": text for path, text in shared.items()},
    }
    record = "".join(f"{path},,\n" for path in (*files, f"{info}/RECORD"))
    with zipfile.ZipFile(directory / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
        for path, text in {**files, f"{info}/RECORD": record}.items():
            wheel.writestr(path, text)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(("tested", "installed"), [("1", "1"), ("3", "2")])
def test_tested_versions_are_installed_if_the_index_has_them(
    tmp_path: Path, tested: str, installed: str
) -> None:
    home, index = tmp_path / "opt" / "1", tmp_path / "index"
    for version in ("1", "2"):
        write_wheel(index / "dependable", "dependable", version)
    constraints = {
        f"blixard/constraints/python3.{minor}.txt": f"dependable=={tested}\n"
        for minor in range(11, 20)
    }
    write_wheel(home.parent, "blixard", "1", "dependable", **constraints)
    links = "".join(f"<a href={item.name}>x</a>" for item in (index / "dependable").iterdir())
    (index / "dependable" / "index.html").write_text(links)
    output = install(tmp_path, home, blixard_index_url=index.as_uri())
    found = [path.name for path in home.glob("lib/python3.*/site-packages/dependable-*")]
    assert found == [f"dependable-{installed}.dist-info"], output
    assert (home / "installed.whl").exists(), output


@pytest.mark.long
@pytest.mark.slow
def test_wheel_contains_the_constraints_files(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir"]
    subprocess.run([*command, tmp_path, ROOT], check=True)
    (wheel,) = tmp_path.iterdir()
    with zipfile.ZipFile(wheel) as opened:
        names = {Path(name).name for name in opened.namelist() if "/blixard/constraints/" in name}
    assert names == {item.name for item in (ROOT / "constraints").iterdir()}


@pytest.mark.programs
def test_guests_get_dhcp_and_dns_and_shut_down_in_parallel(tmp_path: Path) -> None:
    role, rules, play = ROLES / "node", tmp_path / "ports.nft", tmp_path / "play.yml"
    untouched, customized = tmp_path / "untouched", tmp_path / "customized"
    customized.write_text("PARALLEL_SHUTDOWN=4\n")
    template = {"src": str(role / "templates" / "ports.nft.j2"), "dest": str(rules)}
    shutdown = {"ansible.builtin.include_tasks": str(role / "tasks" / "shutdown.yml")}
    tasks = [
        {"ansible.builtin.template": template},
        *(
            {**shutdown, "vars": {"blixard_libvirt_guests": str(f)}}
            for f in (untouched, customized)
        ),
    ]
    variables = {
        "ansible_python_interpreter": sys.executable,
        "blixard_settings": {"vm": {"nat_network": "guests0"}},
        "blixard_networks": [{"name": "lan", "bridge": "br0"}, {"name": "backend"}],
    }
    files = [str(role / part / "main.yml") for part in ("defaults", "vars")]
    hosts = {"hosts": "localhost", "gather_facts": False, "vars_files": files, "tasks": tasks}
    play.write_text(json.dumps([hosts]))
    subprocess.run(
        [
            *(Path(sys.executable).with_name("ansible-playbook"), "--connection=local", play),
            f"--extra-vars={json.dumps(variables)}",
        ],
        env=local_environment(tmp_path),
        cwd=tmp_path,
        check=True,
    )
    assert [line for line in rules.read_text().splitlines() if "guests0" in line] == [
        'add rule inet filter blixard iifname "guests0" udp dport { 53, 67 } accept',
        'add rule inet filter blixard iifname "guests0" tcp dport 53 accept',
    ]
    assert "udp dport { 7002, 4789 } accept" in rules.read_text()
    for file, expected in ((untouched, "1000"), (customized, "4")):
        read = ["sh", "-c", f'. {file} && printf %s "$PARALLEL_SHUTDOWN"']
        assert subprocess.run(read, capture_output=True, text=True, check=True).stdout == expected


def defined_variables(tasks: list[dict[str, Any]]) -> Iterator[str]:
    for task in tasks:
        yield from task.get("vars", {})
        yield from task.get("ansible.builtin.set_fact", {})
        yield from filter(
            None, [task.get("register"), task.get("loop_control", {}).get("loop_var")]
        )
        for section in ("block", "rescue", "always"):
            yield from defined_variables(task.get(section, []))


def test_variables_of_tasks_cannot_collide_with_those_of_a_playbook() -> None:
    """A playbook's registered results, facts and extra variables override a task's variables."""
    names = {
        name
        for file in ROLES.glob("*/tasks/*.yml")
        for name in defined_variables(yaml.safe_load(file.read_text()))
    }
    assert "blixard_startup_files" in names
    assert [name for name in names if not name.startswith(("blixard_", "ansible_"))] == []


def tasks_with_inherited_keywords(
    tasks: list[dict[str, Any]], inherited: dict[str, Any]
) -> Iterator[dict[str, Any]]:
    for task in tasks:
        yield inherited | task
        for section in ("block", "rescue", "always"):
            yield from tasks_with_inherited_keywords(task.get(section, []), inherited | task)


def test_a_task_that_runs_once_really_ignores_an_unreachable_host() -> None:
    """With run_once, ignore_unreachable has no effect unless errors are ignored too."""
    ignores_errors = {
        task["name"]: task.get("ignore_errors")
        for file in ROLES.glob("*/tasks/**/*.yml")
        for task in tasks_with_inherited_keywords(yaml.safe_load(file.read_text()), {})
        if task.get("run_once") and task.get("ignore_unreachable")
    }
    assert ignores_errors
    assert [name for name, ignores in ignores_errors.items() if not ignores] == []
