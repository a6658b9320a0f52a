"""``blixard vm exec`` and ``blixard vm cp``: run programs and copy files via the guest agent."""

from __future__ import annotations

import asyncio
import os
import posixpath
import re
import sys
from contextlib import aclosing
from pathlib import Path
from typing import Annotated, NamedTuple

import typer

from blixard.cli.base import stdout
from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.progress import transfer_bar
from blixard.cli.base.session import Session
from blixard.cli.base.terminal import wait_readable
from blixard.cli.base.values import mapping, seconds
from blixard.client.directories import DirectoryCopy
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import CopyFromVmReply, CopyToVmReply, ExecInVmReply
from blixard.model.syntax.sizes import format_bytes

FAILURE_EXIT_CODE = 255
"""Exit code of ``exec`` if the program did not run or its status is unknown, as with ssh."""

SIGNAL_EXIT_BASE = 128
_MAX_SKIPPED_SHOWN = 20
_STDIN_MAX = (1 << 20) + 1  # one byte over the limit, so that the daemon reports the error

_GUEST_PATH = re.compile(r"([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?):(/.*)", re.DOTALL)


@command("vm exec", option_groups={"Program options": "--env --no-stdin --timeout"})
async def exec_(
    session: Session,
    name: Annotated[
        str, typer.Argument(metavar="NAME", help="Name of the VM.", autocompletion=vm_names)
    ],
    argv: Annotated[
        list[str],
        typer.Argument(
            metavar="-- COMMAND [ARGUMENT]...",
            help="The program and its arguments. No shell interprets them.",
        ),
    ],
    env: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME=VALUE", help="Set an environment variable. Repeatable."),
    ] = None,
    no_stdin: Annotated[
        bool, typer.Option("--no-stdin", "-n", help="Do not read standard input.")
    ] = False,
    wait_timeout: Annotated[
        int | None,
        typer.Option(
            "--timeout",
            parser=seconds,
            metavar="TIME",
            help="Kill the program after this time. Default: 1m.",
        ),
    ] = None,
) -> None:
    """Run a program in a VM through the guest agent.

    The program runs as root. Standard input is forwarded unless it is a terminal. The command exits
    with the program's exit code, with 128 plus the signal number if a signal ended the program, or
    with 255 if the program did not run.

    Examples:
        blixard vm exec web1 -- systemctl is-active nginx
        blixard vm exec web1 --timeout 10m -- sh -c 'apt-get -y upgrade'
    """
    session.vm, session.failure_code = name, FAILURE_EXIT_CODE
    environment = mapping(env, "--env")
    input_data = b"" if no_stdin or sys.stdin.isatty() else await _read_all(sys.stdin.fileno())
    items = session.client.exec_vm(
        name,
        argv,
        stdin=input_data,
        environment=environment,
        timeout_seconds=wait_timeout or 0,
    )
    result = ExecInVmReply()
    async with aclosing(items):
        async for item in items:
            result = _merge_replies(result, item) if not session.is_text_output else item
            if session.is_text_output:
                await stdout.write(item.stdout)
                await stdout.write(item.stderr, sys.stderr)
    if not session.is_text_output:
        session.show(result, str)
    if result.truncated:
        session.print_warning(
            f"the program in {name} was killed because its output exceeded the limit"
        )
    elif not result.exited:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"the connection ended before the program in {name} reported its exit code. "
            "The program may have run, and may still be running",
        )
    code = SIGNAL_EXIT_BASE + result.signal if result.signal else result.exit_code
    raise typer.Exit(code if result.exited else FAILURE_EXIT_CODE)


def _merge_replies(merged: ExecInVmReply, item: ExecInVmReply) -> ExecInVmReply:
    return ExecInVmReply(
        stdout=merged.stdout + item.stdout,
        stderr=merged.stderr + item.stderr,
        exited=item.exited,
        exit_code=item.exit_code,
        signal=item.signal,
        truncated=item.truncated,
    )


@command("vm cp")
async def cp(
    session: Session,
    source: Annotated[
        str, typer.Argument(metavar="SOURCE", help="A local PATH, or NAME:/PATH in a VM.")
    ],
    target: Annotated[
        str, typer.Argument(metavar="TARGET", help="NAME:/PATH in a VM, or a local PATH.")
    ],
    mode: Annotated[
        str,
        typer.Option(
            metavar="OCTAL", help="Permissions of the file in the VM. Default: those of the source."
        ),
    ] = "",
    recursive: Annotated[
        bool, typer.Option("--recursive", "-r", help="Copy a directory and its contents.")
    ] = False,
) -> None:
    """Copy files to or from a VM through the guest agent.

    If the target ends with a slash or is a local directory, the copy keeps the source's name. An
    existing file is replaced only after the new file has arrived completely. A directory is merged
    into an existing directory.

    Examples:
        blixard vm cp site.conf web1:/etc/nginx/conf.d/
        blixard vm cp -r web1:/var/log/nginx .
    """
    guest_target, guest_source = _parse_guest_path(target), _parse_guest_path(source)
    if (guest_target is None) == (guest_source is None):
        raise typer.BadParameter(
            "one must be a local path, and the other NAME:/PATH in a VM", param_hint="SOURCE TARGET"
        )
    permissions = _parse_mode(mode)
    if guest_target is not None and await asyncio.to_thread(Path(source).is_dir):
        if not recursive:
            raise typer.BadParameter(f"{source} is a directory: add -r", param_hint="SOURCE")
        if mode:
            raise typer.BadParameter(
                "applies only to a file, not to a directory", param_hint="--mode"
            )
        await _copy_directory_to_guest(session, source, guest_target)
        return
    if (
        guest_source is not None
        and recursive
        and not mode
        and await _copy_directory_from_guest(session, guest_source, target)
    ):
        return
    reply: CopyToVmReply | CopyFromVmReply
    if guest_target is not None:
        path = (
            guest_target.path + Path(source).name
            if guest_target.path.endswith("/")
            else guest_target.path
        )
        session.vm = guest_target.name
        target = f"{guest_target.name}:{path}"
        with transfer_bar(target, quiet=session.settings.quiet) as report:
            reply = await session.client.copy_to_vm(
                source, guest_target.name, path, mode=permissions, progress=report
            )
    else:
        assert guest_source is not None
        if mode:
            raise typer.BadParameter("applies only when copying into a VM", param_hint="--mode")
        session.vm = guest_source.name
        local = Path(target)
        if target.endswith("/") or await asyncio.to_thread(local.is_dir):
            local /= posixpath.basename(guest_source.path)
        target = str(local)
        with transfer_bar(target, quiet=session.settings.quiet) as report:
            reply = await session.client.copy_from_vm(
                guest_source.name, guest_source.path, local, overwrite=True, progress=report
            )
    if not reply.verified:
        session.print_warning(
            f"VM {session.vm} has no sha256sum, so the copy was not verified in the guest"
        )
    size = format_bytes(reply.size_bytes)
    session.show_result(reply, f"{source} is copied to {target} ({size}, sha256 {reply.sha256})")


async def _copy_directory_to_guest(session: Session, source: str, destination: _GuestPath) -> None:
    session.vm, path = destination.name, destination.path
    if path.endswith("/"):
        path += _target_name(source)
    target = f"{destination.name}:{path}"
    with transfer_bar(target, quiet=session.settings.quiet) as report:
        result = await session.client.copy_directory_to_vm(
            source, destination.name, path, progress=report
        )
    _show_copy_result(session, result, source, target)


async def _copy_directory_from_guest(session: Session, origin: _GuestPath, target: str) -> bool:
    """Copy a directory from a guest. Return False, without copying, if the source is a file."""
    session.vm, local = origin.name, Path(target)
    if target.endswith("/") or await asyncio.to_thread(local.is_dir):
        local /= _target_name(origin.path)
    try:
        with transfer_bar(str(local), quiet=session.settings.quiet) as report:
            result = await session.client.copy_directory_from_vm(
                origin.name, origin.path, local, progress=report
            )
    except BlixardError as error:
        if (error.code, error.field) == (Code.INVALID_ARGUMENT, "directory"):
            return False
        raise
    _show_copy_result(session, result, f"{origin.name}:{origin.path}", str(local))
    return True


def _target_name(path: str) -> str:
    """Return the name that a copied directory gets in the target.

    Return '' for ``DIR/.``, because that form copies only the directory's contents.
    """
    name = posixpath.basename(path.rstrip("/"))
    return "" if name in {".", ".."} else name


def _show_copy_result(session: Session, copy: DirectoryCopy, source: str, target: str) -> None:
    for why in copy.left_out[:_MAX_SKIPPED_SHOWN]:
        session.print_warning(f"skipped: {why}")
    if (more := len(copy.left_out) - _MAX_SKIPPED_SHOWN) > 0:
        session.print_warning(f"skipped: {more} more; use -o json to list them")
    if not copy.verified:
        session.print_warning(
            f"VM {session.vm} has no sha256sum, so the copy was not verified in the guest"
        )
    files = f"{copy.files} file{'' if copy.files == 1 else 's'}"
    session.show_result(
        copy, f"{source} is copied to {target} ({files}, {format_bytes(copy.size_bytes)})"
    )


class _GuestPath(NamedTuple):
    """A file in a VM."""

    name: str
    path: str


def _parse_guest_path(text: str) -> _GuestPath | None:
    """Parse NAME:/PATH, or return None for a local path. ``./a:/b`` is always local."""
    match = _GUEST_PATH.fullmatch(text)
    return None if match is None else _GuestPath(match[1], match[2])


def _parse_mode(text: str) -> int | None:
    if not text:
        return None
    if not re.fullmatch(r"[0-7]{3,4}", text):
        raise typer.BadParameter(
            f"{text!r} is not an octal mode, such as 644 or 0755", param_hint="--mode"
        )
    return int(text, 8)


async def _read_all(fd: int) -> bytes:
    """Read standard input until it ends or exceeds the size limit. The read can be cancelled."""
    data = b""
    while len(data) < _STDIN_MAX:
        await wait_readable(fd)
        part = await asyncio.to_thread(os.read, fd, _STDIN_MAX - len(data))
        if not part:
            break
        data += part
    return data
