"""Writes a play as YAML that passes ansible-lint. Pure.

Ansible evaluates every string as a Jinja template, so text that looks like a template is tagged
``!unsafe``. Only an `Expression` is evaluated.
"""

from __future__ import annotations

import re
import sys
import textwrap
from dataclasses import dataclass, field
from typing import Any

import yaml

_LINE_LENGTH_MAX = 120
_STRING_TAG = "tag:yaml.org,2002:str"
_TEMPLATE = re.compile(r"\{[{%#]|^#jinja2:")
_PLAIN = re.compile(r"[A-Za-z/].*|[\d.]+(?:[MGT]iB|[smhd]|MiB/s|Mbit/s)")
"""Other text is quoted, because YAML 1.1 and 1.2 disagree on what is a number."""


@dataclass(frozen=True)
class Expression:
    """A Jinja expression, without its braces."""

    source: str


@dataclass
class Play:
    """A play on the controller. `variables` describes each variable that the user can set."""

    name: str
    tasks: list[dict[str, Any]] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)


class _Dumper(yaml.SafeDumper):
    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        """Indent lists below their keys, as ansible-lint requires."""
        super().increase_indent(flow, indentless=False)

    def ignore_aliases(self, data: object) -> bool:
        return True


def _represent_text(dumper: _Dumper, text: str) -> yaml.Node:
    style: str | None = '"'
    if text.replace("\n", "").isprintable():
        if _PLAIN.fullmatch(text):
            style = None  # PyYAML still quotes what it would not read back as the same string.
        elif "\n" in text and not re.search(r"\A\s|\n\n\n|\n\n\Z", text):
            style = "|"
    tag = "!unsafe" if _TEMPLATE.search(text) else _STRING_TAG
    return dumper.represent_scalar(tag, text, style)


def _represent_expression(dumper: _Dumper, expression: Expression) -> yaml.Node:
    return dumper.represent_scalar(_STRING_TAG, f"{{{{ {expression.source} }}}}", '"')


_Dumper.add_representer(str, _represent_text)
_Dumper.add_representer(Expression, _represent_expression)


def render(play: Play) -> str:
    """Return the text of the playbook. It has no date, so two exports can be compared."""
    head = {"name": play.name, "hosts": "localhost", "gather_facts": False}
    tasks = "\n".join(textwrap.indent(_task_text(task), "    ") for task in play.tasks)
    text = _header(play) + _list_item(head) + (f"  tasks:\n{tasks}" if tasks else "  tasks: []\n")
    if any(len(line) > _LINE_LENGTH_MAX for line in text.splitlines()):
        text = f"# yamllint disable rule:line-length\n{text}"
    return f"---\n{text}"


def _list_item(item: dict[str, Any]) -> str:
    return yaml.dump([item], Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=sys.maxsize)


def _task_text(task: dict[str, Any]) -> str:
    text = _list_item(task)
    # ansible-lint applies these rules to users' text too, which must stay as it is.
    rules = [rule for rule, sign in (("jinja", "!unsafe"), ("no-tabs", "\\t")) if sign in text]
    return text.replace("\n", f"  # noqa: {' '.join(rules)}\n", 1) if rules else text


def _header(play: Play) -> str:
    lines = [
        "Written by blixard export. The playbook has settings, but not the data on the disks.",
        "BLIXARD_ENDPOINT, BLIXARD_TOKEN and BLIXARD_CA_FILE select the cluster.",
    ]
    if play.variables:
        lines += [
            "",
            "These variables are needed only to create missing resources. They change no existing",
            "VM or image, but they replace the secrets of a pool or a notification target:",
        ]
        lines += [f"  {name}: {description}" for name, description in play.variables.items()]
    if play.warnings:
        lines += ["", *(f"Warning: {warning}." for warning in play.warnings)]
    return "".join(f"# {line}".rstrip() + "\n" for line in lines)
