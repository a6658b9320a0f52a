"""Holds the values of the options that all commands share."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Output(StrEnum):
    """The output format."""

    TABLE = "table"
    JSON = "json"
    YAML = "yaml"


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The shared options; None and False mean not given."""

    endpoint: str | None = None
    token: str | None = None
    ca_file: str | None = None
    output: Output | None = None
    quiet: bool = False

    def with_defaults(self, defaults: Settings) -> Settings:
        """Return these settings, with unset values taken from `defaults`."""
        return Settings(
            endpoint=self.endpoint if self.endpoint is not None else defaults.endpoint,
            token=self.token if self.token is not None else defaults.token,
            ca_file=self.ca_file if self.ca_file is not None else defaults.ca_file,
            output=self.output if self.output is not None else defaults.output,
            quiet=self.quiet or defaults.quiet,
        )
