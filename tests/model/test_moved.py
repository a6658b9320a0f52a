"""The import paths of `blixard.model` that version 0.10.0 had still work."""

from __future__ import annotations

import importlib
import subprocess
import sys

import pytest

from blixard.model.moved import NEW_PATHS

RELEASED_MODULES = """
    audit base boot_state checksums cluster command durations errors foreign forward governing
    governing_requests hardware host_cpu image member operation placement platform record
    request_id requests rule saved_text schedule secret sizes snapshot spelling standby stored_spec
    subnet taken tenant times_of_day transfer transport tunnel validate vm vm_archive vm_backup
    vm_backup_commands vm_fields vm_recovery volume
"""


@pytest.mark.parametrize("name", RELEASED_MODULES.split())
def test_released_path_yields_the_current_module(name: str) -> None:
    current = importlib.import_module(f"blixard.model.{NEW_PATHS.get(name, name)}")
    assert importlib.import_module(f"blixard.model.{name}") is current
    assert current.__spec__ is not None
    assert current.__spec__.name == current.__name__


def test_each_form_of_import_works_in_a_new_interpreter() -> None:
    program = (
        "from blixard.model.command import CreateVm\n"
        "from blixard.model import sizes\n"
        "import blixard.model.record\n"
        "print(CreateVm.__name__, sizes.__name__, blixard.model.record.VmRecord.__name__)\n"
        "print(blixard.model.durations.__name__)\n"
    )
    output = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert output.split() == [
        "CreateVm",
        "blixard.model.syntax.sizes",
        "VmRecord",
        "blixard.model.syntax.durations",
    ]


def test_unknown_module_is_still_an_import_error() -> None:
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("blixard.model.no_such_module")
