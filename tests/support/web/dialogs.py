"""Steps through the UI's menus and change dialogs."""

from __future__ import annotations

import re

from playwright.sync_api import Locator, Page, expect


def press(page: Page, name: str) -> None:
    """Press the first button whose name contains `name`."""
    page.get_by_role("button", name=name).first.click()


def choose(page: Page, menu: str, item: str) -> None:
    """Open the menu with exactly this name, and select the item that contains a text.

    The case matters, so that "Restore" does not match "Run a restore drill".
    """
    page.get_by_role("button", name=menu, exact=True).click()
    page.get_by_role("menuitem", name=re.compile(re.escape(item))).click()


def change(page: Page, kind: str) -> Locator:
    """Return the open change dialog of a kind, such as ``host.drain``."""
    return page.locator(f'dialog[data-change="{kind}"]')


def fill(form: Locator | Page, **values: str) -> None:
    """Type into the fields that have these names."""
    for name, value in values.items():
        form.locator(f'[name="{name}"]').fill(value)


def confirm(dialog: Locator) -> None:
    """Check that the dialog shows its Ansible task, confirm it, and wait until it has closed."""
    expect(dialog.locator("[data-equivalent=ansible]")).to_contain_text("blixard.core.")
    dialog.locator("[data-confirm]").click()
    expect(dialog).to_have_count(0)


def row(page: Page, table: str, text: str) -> Locator:
    """Return the rows of a table that contain a text."""
    return page.get_by_role("table", name=table).get_by_role("row").filter(has_text=text)


def open_remedy(page: Page, command: str) -> None:
    """Open the dialog that a problem's button would open if the remedy advised this command."""
    script = """async (text) => {
        const { remediesOf } = await import("./screens/overview/remedies.js");
        await remediesOf(text)[0].open();
    }"""
    page.evaluate(script, f"run 'blixard {command}'")
