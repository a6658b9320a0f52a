"""Generates the options of the argument specs from the documentation of the modules."""

from __future__ import annotations

from manual import collection
from manual.collection import Options

_SPEC_KEYS = ("type", "elements", "required", "default", "choices", "aliases")


def source() -> str:
    """Return the source of module_utils/_documented_options.py."""
    names = sorted(path.stem for path in collection.PLUGINS.glob("modules/blixard_*.py"))
    modules = {name: _argument_spec(collection.module_options(name)) for name in names}
    connection = _argument_spec(collection.fragment_options("connection"))
    return collection.constants_source(
        "the DOCUMENTATION of the modules",
        ("CONNECTION", "The options that all modules share.", connection),
        ("MODULES", "Module -> its other options.", modules),
    )


def _argument_spec(documented: Options) -> Options:
    spec: Options = {}
    for name, option in documented.items():
        spec[name] = {key: option[key] for key in _SPEC_KEYS if key in option}
        if "choices" in option:  # the documentation may map each choice to a description
            spec[name]["choices"] = list(option["choices"])
        if option["type"] == "float" and "default" in option:
            spec[name]["default"] = float(option["default"])
        if "suboptions" in option:
            spec[name]["options"] = _argument_spec(option["suboptions"])
    return spec
