"""The pages agree with the code: links and anchors resolve, and quoted messages exist."""

from __future__ import annotations

import ast
import re
from itertools import chain, count
from pathlib import Path

import pytest

from blixard.config.keys import KEYS
from blixard.model.errors import Reason
from blixard.model.vm_fields import FIELDS

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = sorted([*ROOT.glob("*.md"), *DOCS.rglob("*.md")])
TROUBLESHOOTING = (DOCS / "operations/troubleshooting.md").read_text()
_CODE_BLOCK = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
# Placeholders in a quoted message, and messages of QEMU, libvirt, OpenSSL, the kernel.
_VALUE = re.compile(r"\.\.\.|\b[A-Z]+(?::[A-Z]+)*\b|\bunix:\S*|\bNAME\b")
_FOREIGN = (
    "Permission denied",
    "Cannot allocate memory",
    "in use",
    "Could not open",
    "certificate verify failed",
    "Unknown savevm section",
    "virtio-blk",
    "Error -22 while loading",
    "Access Denied",
    "migrate_tls_x509_cert_dir",
    ".qcow2.partial",
)


def links(page: Path) -> list[tuple[Path, str]]:
    """Return the file and the anchor of each relative link in a page."""
    targets = re.findall(r"\]\(([^)\s]+)\)", _CODE_BLOCK.sub("", page.read_text()))
    parts = [target.partition("#") for target in targets if "://" not in target]
    return [((page.parent / path).resolve() if path else page, anchor) for path, _, anchor in parts]


def anchors(text: str) -> set[str]:
    """Return the anchors of a page's headings, as GitHub and MyST derive them."""
    found: set[str] = set()
    for heading in re.findall(r"^#+ (.+)$", _CODE_BLOCK.sub("", text), re.MULTILINE):
        slug = re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-")
        candidates = chain([slug], (f"{slug}-{number}" for number in count(1)))
        found.add(next(candidate for candidate in candidates if candidate not in found))
    return found


def test_anchors_come_from_headings_outside_code_blocks() -> None:
    text = "# Lag (RPO)\n\n```sh\n# a comment\n```\n\n## The VM's `nat`\n\n### Lag (RPO)\n"
    assert anchors(text) == {"lag-rpo", "the-vms-nat", "lag-rpo-1"}


@pytest.mark.parametrize("page", PAGES, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_and_anchors_resolve(page: Path) -> None:
    broken = [
        f"{file}#{anchor}"
        for file, anchor in links(page)
        if not file.exists() or (anchor and anchor not in anchors(file.read_text()))
    ]
    assert broken == []


def test_every_page_is_in_an_index() -> None:
    indexes = (DOCS / "README.md", DOCS / "design/README.md")
    listed = {file for index in indexes for file, _ in links(index)}
    assert set(DOCS.rglob("*.md")) - listed == {indexes[0]}


def test_pages_that_the_product_names_exist() -> None:
    missing = [
        (file, name, anchor)
        for directory in ("blixard", "ansible_collections/blixard/core/roles")
        for file in (ROOT / directory).rglob("*")
        if file.suffix in {".py", ".yml", ".md"} and "vendor" not in file.parts
        for name, anchor in re.findall(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?", file.read_text())
        if not (ROOT / name).exists() or anchor not in {"", *anchors((ROOT / name).read_text())}
    ]
    assert missing == []


def test_readme_and_tutorial_show_the_same_playbook() -> None:
    (playbook,) = re.findall(r"^```yaml\n(.*?)^```", (ROOT / "README.md").read_text(), re.M | re.S)
    assert playbook in (ROOT / "playbooks/first_vm.yml").read_text()


def source_strings() -> str:
    """Return the package's strings, including the constant parts of f-strings, and libvirt's hook.

    The legacy wording is left out, because the current version does not show it.
    """
    found = [(ROOT / "packaging" / "libvirt" / "hooks" / "qemu.d" / "blixard").read_text()]
    for path in (ROOT / "blixard").rglob("*.py"):
        if path == ROOT / "blixard/state/legacy_messages.py":
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                found.append(node.value)
    return "\n".join(found)


def test_troubleshooting_quotes_exist_in_the_source() -> None:
    known = source_strings()
    messages = TROUBLESHOOTING.partition("\n## Collect a support archive\n")[0]
    first_cells = re.findall(r"^\| (.+?) \| ", messages, re.MULTILINE)
    quotes = [quote for cell in first_cells for quote in re.findall(r"`([^`]+)`", cell)]
    assert len(quotes) > 20
    missing = [
        (quote, fragment)
        for quote in quotes
        if not quote.startswith("blixard ")  # a command to run
        for fragment in (part.strip(" :") for part in _VALUE.split(quote))
        if len(fragment) >= 8
        and not any(foreign in fragment for foreign in _FOREIGN)
        and fragment not in known
    ]
    assert missing == []


def test_every_error_reason_is_documented() -> None:
    page = (DOCS / "reference/api.md").read_text()
    assert [reason for reason in Reason if f"| `{reason}` |" not in page] == []


def test_documented_settings_exist() -> None:
    tables = {key.path[0] for key in KEYS.values()}
    for page in ("operations/troubleshooting.md", "concepts/failure-model.md"):
        named = re.findall(r"`([a-z_]+(?:\.[a-z_]+)+)", (DOCS / page).read_text())
        for name in named:
            if name.split(".")[0] in tables and not name.endswith((".toml", ".md")):
                assert name in KEYS, name


def test_documented_test_paths_exist() -> None:
    for page in PAGES:
        for name in re.findall(r"(?<![\w/])tests/[\w/-]+(?:\.py|\.toml|\.txt)?", page.read_text()):
            assert (ROOT / name).exists(), (page, name)


def test_each_contract_suite_is_listed() -> None:
    listed = {file for file, _ in links(DOCS / "development/testing.md")}
    suites = set((ROOT / "tests/hypervisor/contract").glob("test_*.py"))
    assert suites
    assert suites <= listed


def test_each_vm_field_says_when_a_change_takes_effect() -> None:
    section = (DOCS / "guides/vms.md").read_text().partition("### When a change")[2]
    for field in FIELDS:
        assert f"`{field.name}`" in section.partition("\n#")[0], field.name
