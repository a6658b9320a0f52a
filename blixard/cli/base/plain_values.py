"""Skips typer's value conversion for omitted options and for plain strings.

The conversion imports pydantic, which would increase the CPU time of ``blixard vm list`` by about
50%.
"""

from __future__ import annotations

from typing import Any


def skip_conversion(command: Any) -> None:
    """Make a command's optional parameters skip conversion for values that do not need it."""
    for parameter in command.params:
        if not parameter.required:
            _wrap(parameter)
    create_help_option = command.get_help_option

    # The help option is not among the parameters: typer creates it on first use.
    def get_help_option(ctx: Any) -> Any:
        option = create_help_option(ctx)
        if option is not None and "process_value" not in vars(option):
            _wrap(option)
        return option

    command.get_help_option = get_help_option


def _wrap(parameter: Any) -> None:
    convert = parameter.process_value
    # `type_descriptor` is an undocumented attribute of typer. If it is missing, text is converted
    # as usual.
    descriptor = getattr(parameter, "type_descriptor", None)
    is_text = (
        descriptor is not None
        and descriptor.annotation is str
        and descriptor.parameter_info.parser is None
    )

    def process_value(ctx: Any, value: Any) -> Any:
        if value is None:
            value = () if parameter.multiple or parameter.nargs == -1 else None
        elif not (is_text and isinstance(value, str) and value.isascii()):
            return convert(ctx, value)
        return value if parameter.callback is None else parameter.callback(ctx, parameter, value)

    parameter.process_value = process_value
