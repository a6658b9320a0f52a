"""The line number reported for a TOML key is the line on which the key appears."""

from __future__ import annotations

import json
import tomllib
from dataclasses import dataclass, field

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from blixard.config.toml_lines import key_lines

BARE = st.from_regex(r"[A-Za-z0-9_-]{1,6}", fullmatch=True)
PART = st.one_of(BARE, st.text(st.characters(exclude_categories=["Cs"]), max_size=5))
WORDS = st.sampled_from(
    ["", "a", "k = 1", "[t]", "# no", '"', "'", '""', "''", "\\\\", '\\"', "]", "}", ",", "\n", "="]
)


@dataclass
class Writer:
    """Writes a document, and independently records the line of each key."""

    text: str = ""
    lines: dict[tuple[str, ...], int] = field(default_factory=dict)

    def put(self, text: str) -> None:
        self.text += text

    def name(self, path: tuple[str, ...]) -> None:
        self.lines.setdefault(path, self.text.count("\n") + 1)


def quoted(data: st.DataObject, part: str) -> str:
    forms = [json.dumps(part).replace("\x7f", "\\u007f")]
    # json writes characters outside the basic plane as surrogate pairs, which TOML refuses.
    if any(ord(c) > 0xFFFF for c in part):
        forms = ['"' + "".join(f"\\U{ord(c):08X}" for c in part) + '"']
    if part and all(c.isascii() and (c.isalnum() or c in "_-") for c in part):
        forms.append(part)
    if part.isprintable() and "'" not in part:
        forms.append(f"'{part}'")
    return data.draw(st.sampled_from(forms))


def write_key(
    data: st.DataObject, writer: Writer, table: tuple[str, ...], parts: list[str]
) -> None:
    path = table
    for index, part in enumerate(parts):
        if index:
            writer.put(data.draw(st.sampled_from([".", " . ", "\t."])))
        path = (*path, part)
        writer.name(path)
        writer.put(quoted(data, part))


def multi_line_basic(words: list[str]) -> str:
    body = "".join(words)
    while '"""' in body:
        body = body.replace('"""', '""')
    end = "\n" if body.endswith('"') else ""
    return f'"""{body}{end}"""'


def multi_line_literal(words: list[str]) -> str:
    body = "".join(words)
    while "'''" in body:
        body = body.replace("'''", "''")
    return f"'''{body.strip(chr(39))}'''"


SCALAR = st.one_of(
    st.sampled_from(["1", "0x1f", "1.5e3", "true", "1979-05-27 07:32:00Z", "inf", '""', "''"]),
    st.sampled_from(['"a # b"', r'"\" ] }"', r"'\'", '"""x""""', '"""x"""""', "'''x''''"]),
    st.lists(WORDS, max_size=5).map(multi_line_basic),
    st.lists(WORDS, max_size=5).map(multi_line_literal),
)
GAP = st.sampled_from(["", " ", "\n", "\n  # ] , } [x]\n", "\n\n"])


def write_value(data: st.DataObject, writer: Writer, path: tuple[str, ...], depth: int) -> None:
    kind = data.draw(st.sampled_from(["scalar", "array", "table"] if depth else ["scalar"]))
    if kind == "scalar":
        writer.put(data.draw(SCALAR))
    elif kind == "array":
        writer.put("[")
        for index in range(data.draw(st.integers(0, 3))):
            writer.put(data.draw(GAP) + ("," if index else "") + data.draw(GAP))
            write_value(data, writer, path, 0)
        writer.put(data.draw(GAP) + "]")
    else:
        writer.put("{")
        names = data.draw(st.lists(PART, max_size=3, unique=True))
        for index, name in enumerate(names):
            writer.put(" , " if index else " ")
            write_key(data, writer, path, [name])
            writer.put(" = ")
            write_value(data, writer, (*path, name), depth - 1)
        writer.put(" }")


@given(st.data())
def test_every_key_of_a_generated_document_has_its_line(data: st.DataObject) -> None:
    writer = Writer()
    tables = data.draw(
        st.lists(st.lists(PART, min_size=1, max_size=2), max_size=3, unique_by=lambda t: t[0])
    )
    for table in [[], *tables]:
        if table:
            brackets = data.draw(st.sampled_from([("[", "]"), ("[[", "]]")]))
            writer.put(data.draw(st.sampled_from(["", "  "])) + brackets[0])
            write_key(data, writer, (), table)
            writer.put(brackets[1] + data.draw(st.sampled_from(["\n", " # [no]\n"])))
        taken = {t[0] for t in tables} if not table else set()
        for first in data.draw(st.lists(PART, max_size=3, unique=True)):
            if first in taken:
                continue
            parts = [first, *data.draw(st.lists(PART, max_size=1))]
            writer.put(data.draw(st.sampled_from(["", "  ", "\n", "# k = 1\n", "\t"])))
            write_key(data, writer, tuple(table), parts)
            writer.put(data.draw(st.sampled_from(["=", " = "])))
            write_value(data, writer, (*table, *parts), 2)
            writer.put(data.draw(st.sampled_from(["\n", " # = x\n", "  \n"])))
    tomllib.loads(writer.text)  # the test is meaningful only for valid TOML
    assert key_lines(writer.text) == writer.lines
    assert key_lines(writer.text.replace("\n", "\r\n")) == writer.lines


@given(st.text(st.sampled_from("ab.= \n[]{}\"'#,\\1"), max_size=40))
@example('a = """\n"""\nb = 1')
def test_any_valid_document_is_scanned_completely(text: str) -> None:
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return
    lines = key_lines(text)
    assert {path[0] for path in lines} == set(document)


@pytest.mark.parametrize(
    ("text", "path", "line"),
    [
        ("[a]\n[a.b]\nc = 1\n", ("a", "b", "c"), 3),
        ("[a.b]\nc = 1\n[a]\nd = 2\n", ("a",), 1),
        ("x.y = 1\nx.z = 2\n", ("x", "z"), 2),
        ('a = [\n "]", # ]\n]\nb = 1\n', ("b",), 4),
        ("a = '''\nb = 2\n'''\nb = 1\n", ("b",), 4),
        ('a = """\\\n  """\nb = 1\n', ("b",), 3),
        ("[[a]]\nb = 1\n[[a]]\nb = 2\n", ("a", "b"), 2),
        ('"a.b" = 1\na.b = 2\n', ("a", "b"), 2),
        ("\n\n# c\nk=1", ("k",), 4),
    ],
)
def test_lines_of_hand_written_documents(text: str, path: tuple[str, ...], line: int) -> None:
    assert key_lines(text)[path] == line
