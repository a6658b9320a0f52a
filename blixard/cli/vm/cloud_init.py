"""Defines the options that generate cloud-init user-data: SSH keys, a password and packages."""

from __future__ import annotations

import getpass
import os
import sys
from collections.abc import Sequence
from typing import Annotated

import typer

from blixard.cli.base.values import text_file
from blixard.cloud_init import first_boot, passwords, public_keys


def _parse_keys(given: str) -> str:
    """Parse an --ssh-key value, which is a key or a file, into one key per line."""
    is_text = public_keys.is_key(given)
    # Use os.path, because pathlib would turn the file name "./-" into "-", which means standard
    # input.
    text = given if is_text else text_file(os.path.expanduser(given))  # noqa: PTH111
    try:
        return "\n".join(public_keys.read(text))
    except public_keys.PublicKeyError as error:
        raise typer.BadParameter(str(error) if is_text else f"{given}: {error}") from None


def _read_password(given: str) -> str:
    """Return the password, or read it from the terminal or standard input if `given` is ``-``.

    This runs while arguments are parsed, because the event loop would prevent Ctrl-C from
    interrupting the read.
    """
    if given != "-":
        return given
    if not sys.stdin.isatty():
        return text_file(given).rstrip("\r\n")
    try:
        first, second = getpass.getpass("Password: "), getpass.getpass("Repeat password: ")
    except EOFError:
        raise typer.Abort from None
    except UnicodeDecodeError:
        raise typer.BadParameter(
            "the password is not valid text in this terminal's encoding"
        ) from None
    if first != second:
        raise typer.BadParameter("the passwords do not match")
    return first


SshKeys = Annotated[
    list[str] | None,
    typer.Option(
        "--ssh-key",
        parser=_parse_keys,
        metavar="FILE|KEY",
        help="SSH public key, or a file of keys, for the image's default user. Repeatable.",
    ),
]
User = Annotated[
    str,
    typer.Option("--user", metavar="NAME", help="Name for the image's default user."),
]
Password = Annotated[
    str | None,
    typer.Option(
        "--password",
        parser=_read_password,
        metavar="-|PASSWORD",
        help="Console password of the default user. Only its hash is sent. Use - to be "
        "prompted or to read standard input, which keeps the password out of ps and "
        "the shell history.",
    ),
]
Packages = Annotated[
    list[str] | None,
    typer.Option(
        "--packages", metavar="NAME,...", help="Packages to install at the first boot. Repeatable."
    ),
]
FirstBootOnly = Annotated[
    bool,
    typer.Option(
        "--first-boot-only",
        help="Store the user-data for the next first boot only. A guest that has booted keeps "
        "its SSH keys and password.",
    ),
]


def build_user_data(
    vm: str,
    base: str | None,
    keys: Sequence[str] | None,
    password: str | None,
    packages: Sequence[str] | None,
    user: str = "",
) -> str | None:
    """Merge the options into the --user-data text `base`.

    :raises typer.BadParameter: naming the invalid option.
    """
    try:
        names = first_boot.package_names(packages or ())
    except first_boot.FirstBootError as error:
        raise typer.BadParameter(str(error), param_hint="--packages") from None
    try:
        user = first_boot.user_name(user.strip())
    except first_boot.FirstBootError as error:
        raise typer.BadParameter(str(error), param_hint="--user") from None
    if not keys and password is None and not names and not user:
        return base
    lines = [line for text in keys or () for line in text.split("\n")]
    try:
        hashed = "" if password is None else passwords.hashed(password, vm)
        return first_boot.user_data(base or "", lines, hashed, names, user)
    except passwords.PasswordError as error:
        raise typer.BadParameter(str(error), param_hint="--password") from None
    except first_boot.FirstBootError as error:
        raise typer.BadParameter(str(error), param_hint="--user-data") from None
