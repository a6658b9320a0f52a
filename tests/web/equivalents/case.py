"""One use of one dialog, and the ways to make its change: the button, the task and the command."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from playwright.sync_api import Locator, Page, expect

from tests.support.programs.daemon import ROOT
from tests.support.web.browser import navigate
from tests.support.web.cluster import WebCluster
from tests.support.web.dialogs import choose

TIMEOUT_SECONDS = 600
AWKWARD = """{{ 7 * 7 }} it's "$HOME" `id` \\n: #ü -x"""
"""Text that Jinja, YAML or a shell would change if it were quoted wrongly."""

Step = str | tuple[str, str] | Callable[[Page], object]
"""Part of a button's name, a menu and its item, or any other action."""


@dataclass(frozen=True)
class Case:
    """How to open and fill a dialog, and what its change must achieve.

    :param kind: the dialog's ``kind``.
    :param steps: open the dialog on the screen `route`.
    :param fields: the values to enter, by the fields' names. A boolean sets a checkbox. A list
        of checkboxes takes names, separated by commas.
    :param expected: the part of the `state.State` that holds after the change, and not before.
    :param has_ids: the texts name generated values, so each cluster needs the texts of its own
        dialog.
    """

    kind: str
    route: str
    steps: Sequence[Step]
    fields: Mapping[str, str | bool | Path]
    expected: Mapping[str, Any]
    has_ids: bool = False


class Texts(NamedTuple):
    """What a dialog shows under "The same change as code"."""

    ansible: str
    cli: str


Rounds = Iterator[list[Case]]


@dataclass(frozen=True)
class Scenario:
    """Prepares a cluster and yields rounds of cases. The cases of a round are independent."""

    kinds: frozenset[str]
    rounds: Callable[[WebCluster, Path], Rounds] = field(repr=False)


def scenario(kinds: str) -> Callable[[Callable[[WebCluster, Path], Rounds]], Scenario]:
    """Declare a scenario with the kinds of its cases. It gets a cluster and a directory."""
    return lambda rounds: Scenario(frozenset(kinds.split()), rounds)


def _enter(form: Locator, name: str, value: str | bool | Path) -> None:
    control = form.locator(f'[name="{name}"]').first
    kind = control.evaluate("(control) => control.type")
    if isinstance(value, bool):
        control.set_checked(value)
    elif isinstance(value, Path):
        control.set_input_files(value)
    elif kind == "checkbox":
        for box in form.locator(f'[name="{name}"]').all():
            box.set_checked(box.get_attribute("value") in value.split(", "))
    elif kind == "radio":
        form.locator(f'[name="{name}"][value="{value}"]').check()
    elif kind == "select-one":
        control.select_option(value)
    else:
        control.fill(value)


def fill_case(page: Page, case: Case) -> Locator:
    """Open and fill the dialog, wait for its plan, and return its form."""
    # A warning stays until it is dismissed, and could cover a button.
    page.locator(".toast button").evaluate_all("(all) => all.forEach((button) => button.click())")
    navigate(page, case.route)
    for step in case.steps:
        if isinstance(step, str):
            page.get_by_role("main").get_by_role("button", name=step).first.click()
        elif isinstance(step, tuple):
            choose(page, *step)
        else:
            step(page)
    marked = f'[data-change="{case.kind}"]'
    form = page.locator(f"{marked} form, form:has({marked})")
    form.wait_for()  # A remedy's button loads its dialog first, and an absent form is never busy.
    for name, value in case.fields.items():
        _enter(form, name, value)
    # The text and the button follow the last input only after the next frame has been drawn.
    page.evaluate("() => new Promise((done) => requestAnimationFrame(() => setTimeout(done)))")
    expect(form.locator("[aria-busy=true]")).to_have_count(0)
    return form


def open_case(page: Page, case: Case) -> Locator:
    """Open and fill the dialog, wait until it can be confirmed, and return its form."""
    form = fill_case(page, case)
    assert form.locator("[data-confirm]").is_enabled(), form.inner_text()
    return form


def _equivalents(form: Locator) -> Texts:
    ansible, cli = form.locator("[data-equivalent]").all_text_contents()
    return Texts(ansible, cli)


def press_button(page: Page, case: Case) -> Texts:
    """Make the change with the dialog's button, and return the texts that the dialog showed."""
    form = open_case(page, case)
    texts = _equivalents(form)
    form.locator("[data-confirm]").click()
    expect(form.locator("[data-confirm]")).to_have_count(0)
    # A bulk dialog stays open with its results, and a new token is shown in another dialog.
    assert not page.locator("dialog[open] [data-status=failed]").count(), form.inner_text()
    close_dialogs(page)
    return texts


def read_texts(page: Page, case: Case) -> Texts:
    """Return the texts that the dialog shows, and leave without confirming."""
    texts = _equivalents(open_case(page, case))
    close_dialogs(page)
    return texts


def close_dialogs(page: Page) -> None:
    """Close all dialogs without a question."""
    page.evaluate("import('./components/dialog.js').then((dialogs) => dialogs.closeDialogs())")


def _run(command: Sequence[str], cluster: WebCluster, directory: Path, script: str) -> None:
    environment = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(directory),
        "LC_ALL": "C.UTF-8",
        "PYTHONPATH": str(ROOT),
        "ANSIBLE_COLLECTIONS_PATH": str(ROOT),
        "BLIXARD_ENDPOINT": cluster.daemons["n1"].endpoint,
    }
    done = subprocess.run(
        command,
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert done.returncode == 0, f"{script}\n{done.stdout}\n{done.stderr}"


def run_tasks(tasks: Sequence[str], cluster: WebCluster, directory: Path) -> None:
    """Paste the tasks into one playbook, and run it."""
    play = "- hosts: localhost\n  gather_facts: false\n  tasks:\n"
    playbook = play + textwrap.indent("\n".join(tasks), "    ")
    (directory / "play.yml").write_text(playbook)
    _run(["ansible-playbook", "play.yml"], cluster, directory, playbook)


def run_commands(commands: Sequence[str], cluster: WebCluster, directory: Path) -> None:
    """Paste the commands into one script, and run it."""
    script = "\n".join(commands)
    _run(["bash", "-e", "-o", "pipefail", "-c", script], cluster, directory, script)
