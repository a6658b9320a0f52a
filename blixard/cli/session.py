"""One run of a command: the client it calls, and where its results go."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from blixard.cli import preload
from blixard.cli.encodings import is_unicode
from blixard.cli.settings import Output, Settings

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient

_NOT_ASCII = re.compile(r"[^\x00-\x7f]+")


class Session:
    """What a command works with.

    `vm`, `image` and `member` are the names it is about, for hints when they are not found; `new`
    is the one that a VM is to get. `failure_code` is the exit code for every operating error,
    where the usual ones mean something else.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.vm = ""
        self.new = ""
        self.image = ""
        self.member = ""
        self.failure_code: int | None = None

    @cached_property
    def client(self) -> AsyncClient:
        """The client; made when first used, since not every command calls."""
        from blixard.client.address import DEFAULT_ENDPOINT  # noqa: PLC0415
        from blixard.client.aio import AsyncClient  # noqa: PLC0415 - costs a third of the start
        from blixard.client.retry import RetryPolicy  # noqa: PLC0415

        preload.aiohttp()
        return AsyncClient(
            self.settings.endpoint or DEFAULT_ENDPOINT,
            token=(self.settings.token or "").strip(),  # the CR of a file of variables
            ca_file=self.settings.ca_file or "",
            caller=os.environ.get("BLIXARD_CALLER", ""),
            cert_file=os.environ.get("BLIXARD_CERT_FILE", ""),
            retry=RetryPolicy(attempts=3),  # a person waits: half a second at most
            members=False,  # what is learned would be forgotten at once
            on_warning=lambda text: self.note(f"blixard: warning: {text}"),
        )

    @property
    def plain(self) -> bool:
        """Whether results are for people: a table rather than JSON or YAML."""
        return self.settings.output in {None, Output.TABLE}

    def say(self, line: str) -> None:
        """A line about what happened, for people: not with --quiet, --output json or yaml."""
        if self.plain and not self.settings.quiet:
            sys.stdout.write(f"{line}\n")

    def note(self, line: str) -> None:
        """A line on standard error that is no result; not with --quiet."""
        if not self.settings.quiet:
            sys.stderr.write(f"{line}\n")

    def show(self, value: object, text: Callable[[], str]) -> None:
        """A result: `value` as JSON or YAML, or what `text` makes of it."""
        sys.stdout.write(text() if self.plain else dump(value, self.settings.output))

    def show_list(
        self, values: Sequence[object], names: Sequence[str], text: Callable[[], str]
    ) -> None:
        """A list of results; with --quiet, their names alone."""
        if self.plain and self.settings.quiet:
            sys.stdout.write("".join(f"{name}\n" for name in names))
        else:
            self.show(list(values), text)

    def result(self, value: object, *lines: str) -> None:
        """What a change led to: the object as JSON or YAML, or lines about it."""
        if self.plain:
            for line in lines:
                self.say(line)
        else:
            sys.stdout.write(dump(value, self.settings.output))

    def about(self, vm: str) -> Session:
        """A session with the same client for one of several VMs."""
        one = Session(self.settings)
        one.client = self.client
        one.vm = vm
        return one

    async def close(self) -> None:
        """Close the client where one was made."""
        if "client" in self.__dict__:
            await self.client.close()


def dump(value: object, output: Output | None) -> str:
    """A value as JSON or YAML text, in the API's own form.

    Both are UTF-8 to their readers: for another encoding they have escapes, and are ASCII.
    """
    import msgspec  # noqa: PLC0415 - only where something is written

    unicode = is_unicode(sys.stdout)
    if output is Output.YAML:
        import yaml  # noqa: PLC0415

        plain = msgspec.to_builtins(value)
        text: str = yaml.safe_dump(plain, sort_keys=False, allow_unicode=unicode)
        return text
    text = msgspec.json.format(msgspec.json.encode(value), indent=2).decode() + "\n"
    return text if unicode else _NOT_ASCII.sub(lambda found: json.dumps(found[0])[1:-1], text)
