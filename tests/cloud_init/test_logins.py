"""Finding the logins in user-data, and planning the edits of an authorized_keys file."""

from __future__ import annotations

import pytest

from blixard.cloud_init import logins
from blixard.cloud_init.first_boot import user_data
from tests.support.ssh.public_keys import public_key

ANNA, BEN = public_key(1, "anna"), public_key(2, "ben")
RESTRICTED = f'from="192.0.2.1" {ANNA}'
OWN = f"#cloud-config\npackages: [tree]\nssh_authorized_keys: ['{BEN}']\npassword: own\n"


def test_generated_keys_are_appended_and_the_users_password_wins() -> None:
    found = logins.read(user_data(OWN, [ANNA], "$6$salt$hash", ()))
    assert (found.keys, found.password) == ({"": (BEN, ANNA)}, "own")


@pytest.mark.parametrize("own", ["", OWN, "#!/bin/sh\ntrue\n", "## template: jinja\n{{ x }}"])
def test_only_other_settings_are_first_boot_data(own: str) -> None:
    def rest(text: str) -> object:
        found = logins.read(text)
        return found.first_boot_data(found.accounts)

    assert rest(own) == rest(user_data(own, [ANNA], "$6$salt$hash", ()))
    assert rest(own) != rest(user_data(own, [ANNA], "", ["curl"]))
    assert rest(own) != rest(user_data(own, [ANNA], "", (), "anna"))


@pytest.mark.parametrize(
    "text",
    [
        '{"ignition": {"version": "3.4.0"}}',
        f"ssh_authorized_keys: ['{ANNA}']",
        f"#cloud-config\nssh_authorized_keys: ['{ANNA}'",
        f"#cloud-config\nusers: [ben]\nssh_authorized_keys: ['{ANNA}']\npassword: x",
        "#cloud-config\nssh_authorized_keys: [[1], {a: b}, null]\nuser: []\nusers: 3",
        "#cloud-config\nusers: &a [*a]\npassword: RANDOM",
    ],
)
def test_what_cloud_init_ignores_is_no_login(text: str) -> None:
    found = logins.read(text)
    assert found.digests(found.accounts, str) == logins.Logins()


@pytest.mark.parametrize(
    ("present", "supplied", "wanted", "add", "remove"),
    [
        ([ANNA, "# note"], [ANNA], [BEN], [BEN], [ANNA]),
        ([ANNA], [], [BEN], [BEN], []),
        ([RESTRICTED], [ANNA], [BEN], [BEN], [RESTRICTED]),
        ([RESTRICTED], [ANNA], [ANNA, BEN], [BEN], []),
        ([ANNA], [ANNA], [RESTRICTED], [RESTRICTED], [ANNA]),
        ([ANNA, RESTRICTED], [ANNA, RESTRICTED], [RESTRICTED], [], [ANNA]),
    ],
)
def test_key_edits(
    present: list[str], supplied: list[str], wanted: list[str], add: list[str], remove: list[str]
) -> None:
    digests = [key for line in supplied if (key := logins.supplied_key("", line))]
    assert logins.plan_keys(present, wanted, digests) == (add, remove)
