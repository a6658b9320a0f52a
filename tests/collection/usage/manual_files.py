"""Saves the examples of docs/ansible as a user would, outside the checkout."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tests.collection.conftest import ROOT
from tests.collection.usage.shell import Shell


def example(page: str, language: str, heading: str = "") -> str:
    """Return the page's first code block in that language, after the heading if one is given."""
    text = (ROOT / "docs/ansible" / page).read_text().partition(f"# {heading}")[2]
    return text.split(f"```{language}\n")[1].split("```")[0]


def user_shell(home: Path, endpoint: str) -> Shell:
    """Return the shell of a user who has the collection in Ansible's default directory."""
    collections = home / ".ansible/collections"
    collections.mkdir(parents=True, exist_ok=True)
    with suppress(FileExistsError):
        (collections / "ansible_collections").symlink_to(ROOT / "ansible_collections")
    return Shell(home, BLIXARD_ENDPOINT=endpoint, TMPDIR=str(home))


def write_role(directory: Path, tasks: str) -> Path:
    """Write a role with the manual's Molecule scenario."""
    scenario = example("molecule.md", "yaml")
    for name, text in (("tasks/main.yml", tasks), ("molecule/default/molecule.yml", scenario)):
        (directory / name).parent.mkdir(parents=True)
        (directory / name).write_text(text)
    return directory
