"""blixard_vms validates and masks the options that only blixard_vm documents.

The module runs without its action plugin, which would refuse invalid arguments first.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.collection.conftest import ROOT, TIMEOUT_S

_RUN_WITH_LOG_ON_STDERR = """
import runpy, sys, syslog
from ansible.module_utils import basic
basic.has_journal = False
syslog.syslog = lambda priority, message: print(message, file=sys.stderr)
module = "ansible_collections.blixard.core.plugins.modules.blixard_vms"
runpy.run_module(module, run_name="__main__")
"""
DEFAULTS = {"password": "hidden-1", "user_data": "hidden-2"}
ENTRY = {"name": "web1", "password": "hidden-3", "user_data": "hidden-4"}


def run_module(directory: Path, **given: Any) -> tuple[dict[str, Any], str]:
    """Run the module against a socket that does not exist. Return its result and its log."""
    connection = {"endpoint": f"unix://{directory}/api.sock", "retries": 0}
    arguments = {**connection, "defaults": DEFAULTS, "vms": [ENTRY], **given}
    done = subprocess.run(
        [sys.executable, "-c", _RUN_WITH_LOG_ON_STDERR],
        input=json.dumps({"ANSIBLE_MODULE_ARGS": arguments}),
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    result = json.loads(done.stdout)
    # Since ansible-core 2.22, this key tells the controller which values to mask.
    result.pop("_ansible_new_secrets", None)
    return result, done.stderr


def test_secrets_stay_out_of_the_system_log_and_the_result(short_dir: Path) -> None:
    result, log = run_module(short_dir)
    assert result["msg"].startswith("1 VM failed")
    assert "Invoked with" in log
    assert "web1" in log
    assert "hidden" not in json.dumps(result) + log


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"concurrency": "many"}, "argument 'concurrency' is of type"),
        ({"vms": [{**ENTRY, "state": "on"}]}, "value of state must be one of"),
        ({"vms": [{**ENTRY, "nics": [{"colour": "red"}]}]}, "module: vms.nics.colour."),
        ({"vms": [{**ENTRY, "new_name": "web2"}]}, "module: vms.new_name."),
        ({"defaults": {**DEFAULTS, "name": "web2"}}, "module: defaults.name."),
    ],
)
def test_invalid_arguments_are_refused_without_showing_secrets(
    short_dir: Path, given: dict[str, Any], message: str
) -> None:
    result, log = run_module(short_dir, **given)
    assert message in result["msg"]
    assert "hidden" not in json.dumps(result) + log
