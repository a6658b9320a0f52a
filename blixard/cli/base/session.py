"""Holds the state of one command run: its client and its output."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Sequence
from functools import cache, cached_property
from typing import TYPE_CHECKING

from blixard.cli.base.encodings import is_unicode
from blixard.cli.base.settings import Output, Settings

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient

_NOT_ASCII = re.compile(r"[^\x00-\x7f]+")


class Session:
    """The context of a running command.

    A command sets `vm`, `image` and `member` (a node) to the names that it acts on, so that the
    hint printed after an error can mention them. `new_name` is a VM's new name. `failure_code`
    overrides the exit code for all operational errors. For example, ``vm exec`` sets it to 255, so
    that its own failures differ from the usual exit codes of the guest's program.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.vm = ""
        self.new_name = ""
        self.image = ""
        self.member = ""
        self.failure_code: int | None = None

    @cached_property
    def client(self) -> AsyncClient:
        """The client. It is created on first use, because some commands make no calls."""
        from blixard.cli.base.connect import open_client  # noqa: PLC0415 - slow to import

        return open_client(
            self.settings,
            attempts=3,  # a user is waiting, so retry for half a second at most
            # The cache prints a warning once, although a dry run and the real call both return it.
            on_warning=cache(lambda text: self.print_warning(f"blixard: warning: {text}")),
        )

    @property
    def is_text_output(self) -> bool:
        """Whether results are printed as text instead of JSON or YAML."""
        return self.settings.output in {None, Output.TABLE}

    def print_status(self, line: str) -> None:
        """Print a status line, unless --quiet is given or the output is JSON or YAML."""
        if self.is_text_output and not self.settings.quiet:
            sys.stdout.write(f"{line}\n")

    def print_note(self, line: str) -> None:
        """Print a line to standard error, unless --quiet is given."""
        if not self.settings.quiet:
            sys.stderr.write(f"{line}\n")

    def print_warning(self, line: str) -> None:
        """Print a line about a risk or a partial result to standard error, even with --quiet."""
        sys.stderr.write(f"{line}\n")

    @property
    def shows_tables(self) -> bool:
        """Whether a list is printed as a table, and not as names, JSON or YAML."""
        return self.is_text_output and not self.settings.quiet

    def show(self, value: object, text: Callable[[], str]) -> None:
        """Print `value` as JSON or YAML, or print the result of `text`."""
        sys.stdout.write(text() if self.is_text_output else dump(value, self.settings.output))

    def show_list(
        self, values: Sequence[object], names: Sequence[str], text: Callable[[], str]
    ) -> None:
        """Print a list of results. With --quiet, print only their names."""
        if self.is_text_output and self.settings.quiet:
            sys.stdout.write("".join(f"{name}\n" for name in names))
        else:
            self.show(list(values), text)

    def show_result(self, value: object, *lines: str) -> None:
        """Print the result of a change: `value` as JSON or YAML, or the status `lines`."""
        if self.is_text_output:
            for line in lines:
                self.print_status(line)
        else:
            sys.stdout.write(dump(value, self.settings.output))

    def for_vm(self, vm: str) -> Session:
        """Return a session for one of several VMs, which shares this session's client."""
        session = Session(self.settings)
        session.client = self.client
        session.vm = vm
        return session

    async def close(self) -> None:
        """Close the client if it was created."""
        if "client" in self.__dict__:
            await self.client.close()


def dump(value: object, output: Output | None) -> str:
    """Format a value as JSON or YAML, with the API's field names.

    Parsers expect UTF-8, so if standard output has another encoding, non-ASCII text is escaped.
    """
    import msgspec  # noqa: PLC0415 - needed only for JSON or YAML output

    unicode = is_unicode(sys.stdout)
    if output is Output.YAML:
        import yaml  # noqa: PLC0415

        plain = msgspec.to_builtins(value)
        text: str = yaml.safe_dump(plain, sort_keys=False, allow_unicode=unicode)
        return text
    text = msgspec.json.format(msgspec.json.encode(value), indent=2).decode() + "\n"
    return text if unicode else _NOT_ASCII.sub(lambda match: json.dumps(match[0])[1:-1], text)
