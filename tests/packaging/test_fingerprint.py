"""The fingerprint with which the node role skips the setup of an unchanged host."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from ansible_collections.blixard.core.plugins.filter.files_digest import files_digest
from ansible_collections.blixard.core.roles.node.files.fingerprint import compare, record
from tests.support.programs.daemon import ROOT

ROLE = ROOT / "ansible_collections/blixard/core/roles/node"
VARIABLES = yaml.safe_load((ROLE / "vars/main.yml").read_text())
DEFAULTS = yaml.safe_load((ROLE / "defaults/main.yml").read_text())
# These files run only after another task has found a difference.
CONSEQUENCES = {"venv.yml", "restart_order.yml", "service_locked.yml"}


@pytest.mark.parametrize(
    ("command", "difference"),
    [
        ("touch file directory/new", None),
        ("echo b >file", "file"),
        ("chmod 600 file", "file"),
        ("rm file", "file"),
        ("touch absent", "absent"),
        ("ln -sfn other link", "link"),
        ("echo failed >state", "services"),
        ("truncate -s 20 record", "the record"),
    ],
)
def test_change_of_the_host_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, difference: str | None
) -> None:
    monkeypatch.chdir(tmp_path)
    setup = "mkdir directory other; ln -s directory link; echo a | tee state >file; chmod 644 file"
    subprocess.run(["sh", "-ec", setup], check=True)
    request = {
        "file": "record",
        "inputs": "1",
        "paths": ["file", "directory", "link", "absent"],
        "commands": {"services": {"argv": ["cat", "state"]}, "missing": {"argv": ["./missing"]}},
    }
    record(request)
    assert compare({**request, "inputs": "2"})["differences"] == ["the inventory or the version"]
    subprocess.run(["sh", "-ec", command], check=True)
    assert compare(request)["differences"] == ([difference] if difference else [])


def test_digest_follows_the_content_of_files_and_directories(tmp_path: Path) -> None:
    digests = set()
    for content in ("a", "b", "a"):
        (tmp_path / "file").write_text(content)
        digests |= {files_digest([str(path)]) for path in (tmp_path, tmp_path / "file")}
    assert len(digests) == 4


def test_etcd_needs_the_setup_before_its_endpoints_are_known(tmp_path: Path) -> None:
    conditions = ["blixard_setup_inputs | to_json | length > 0", "blixard_needs_setup | bool"]
    play = {
        "hosts": "localhost",
        "gather_facts": False,
        "vars": DEFAULTS | VARIABLES | {"role_path": str(ROLE), "blixard_deb": __file__},
        "tasks": [{"ansible.builtin.assert": {"that": conditions}}],
    }
    play["vars"] |= {"blixard_consensus": "etcd", "blixard_comparison": {"differences": []}}
    (tmp_path / "play.yml").write_text(yaml.safe_dump([play]))
    subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "-i", "localhost,", "play.yml"],
        cwd=tmp_path,
        env=os.environ | {"ANSIBLE_COLLECTIONS_PATH": str(ROOT)},
        stdin=subprocess.DEVNULL,
        check=True,
    )


def expanded(*names: str) -> str:
    """Return the text of task files or variables, and of everything to which they refer."""
    sources = {name: str(value) for name, value in VARIABLES.items()}
    sources |= {file.name: file.read_text() for file in ROLE.glob("templates/*")}
    sources |= {file.name: str(yaml.safe_load(file.read_text())) for file in ROLE.glob("tasks/*")}
    found = list(names)
    for name in found:
        words = set(re.findall(r"[\w.]+\.(?:yml|j2)|\w+", sources[name]))
        found += (words & sources.keys()) - {*found, *CONSEQUENCES}
    return " ".join(sources[name] for name in found)


def test_fingerprint_covers_the_variables_and_paths_of_the_skipped_tasks() -> None:
    skipped = expanded("install.yml", "configure.yml", "time.yml")
    covered = expanded("blixard_fingerprint", "blixard_setup_inputs")
    variables = DEFAULTS.keys() & set(re.findall(r"\w+", skipped))
    assert "blixard_watchdog_module" in variables
    assert not variables - set(re.findall(r"\w+", covered))
    paths = re.findall(r"(?<=')/(?:etc|usr|var)/[\w./@-]+", skipped)
    assert "/usr/bin/blixard-guard" in paths
    assert not [path for path in paths if path not in covered]
