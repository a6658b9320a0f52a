"""Finds mistakes in user-data that would otherwise appear only at the guest's first boot.

cloud-init detects the format from the first line and ignores unknown formats. Other programs read
user-data too (Ignition, Talos, cloudbase-init ...), so this module checks only text that is clearly
meant for cloud-init. Source: https://docs.cloud-init.io/en/latest/explanation/format.html
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from email import message_from_string
from email.message import Message
from itertools import chain

import yaml

from blixard.cloud_init import other_formats, yaml_lint
from blixard.cloud_init.first_boot import ARCHIVE, HEADER, PART_NAME, is_mime, kind_of
from blixard.cloud_init.yaml_nodes import (
    InvalidYaml,
    distinct,
    entries,
    items,
    line,
    parse_root,
    value,
)
from blixard.model.syntax.text_files import with_line_feeds

# A mistyped header (`# cloud-config`, `#cloud_config`, another dash), or a header below line 1.
_HEADER_ATTEMPT = re.compile(
    r"^[^\w#\n]*#+[^\w#\n]*cloud[^\w\n]?_?config[^\S\n]*$", re.IGNORECASE | re.MULTILINE
)
_DISTINCTIVE_KEYS = (
    *("apt", "bootcmd", "ca_certs", "chpasswd", "disable_root", "disk_setup", "final_message"),
    *("fs_setup", "growpart", "mounts", "ntp", "package_reboot_if_required", "package_update"),
    *("package_upgrade", "packages", "password", "phone_home", "power_state", "preserve_hostname"),
    *("resize_rootfs", "runcmd", "snap", "ssh_authorized_keys", "ssh_import_id", "ssh_keys"),
    *("ssh_pwauth", "swap", "timezone", "users", "write_files", "yum_repos"),
)
"""Top-level keys of cloud-config that no other user-data format has."""
_DISTINCTIVE_KEY_LINE = re.compile(rf"^({'|'.join(_DISTINCTIVE_KEYS)})[ \t]*:", re.MULTILINE)
_TOP_LEVEL_KEYS = (
    *_DISTINCTIVE_KEYS,
    "fqdn",
    "groups",
    "hostname",
    "keyboard",
    "locale",
    "manage_etc_hosts",
    "user",
)
_ITEM_KEYS = {
    "users": (
        *("gecos", "groups", "hashed_passwd", "homedir", "lock_passwd", "name", "passwd"),
        *("plain_text_passwd", "shell", "ssh_authorized_keys", "sudo", "system", "uid"),
    ),
    "write_files": ("append", "content", "defer", "encoding", "owner", "path", "permissions"),
}
_PARTS_MAX = 32
_MIME_HEADER = re.compile(
    r"^content-(?:type|disposition)[ \t]*:.*(?:\n[ \t].*)*", re.IGNORECASE | re.MULTILINE
)
_MIME_HEADER_MAX = 1024
_MIME_CONTAINERS_MAX = 8
_MIME_BOUNDARIES_MAX = 256


def problems(text: str) -> tuple[str, ...]:
    """Return the problems in user-data, with line numbers. Values may be secret and are omitted."""
    return yaml_lint.limit_problems(
        _mime_problems(text) if is_mime(text) else _document_problems(text)
    )


def _document_problems(text: str) -> tuple[str, ...]:
    if found := tuple(other_formats.problems(text)):
        return found
    kind = kind_of(text)
    if not kind:
        return _missing_header_problems(with_line_feeds(text))
    if kind in {HEADER, ARCHIVE}:
        return _yaml_problems(with_line_feeds(text), kind)
    if kind == "#!" and not text.startswith(kind):
        return ("line 1: a script runs only if #! are its first two characters",)
    if kind == "#!" and re.match(r"[^\r\n]*\r[^\n]", text):
        return ("line 1: ends with a bare carriage return: save the file with Unix line endings",)
    return ()


def _mime_problems(text: str) -> Iterator[str]:
    """Yield the problems in the parts of a MIME message.

    A part is checked only if it has the type text/plain or starts with the cloud-config header.
    """
    parts = _leaves(text)
    # `first_boot.user_data` wraps the user's text in a MIME message, and adds a second part with
    # the SSH keys, password and packages. In that case the user wrote a single document, so the
    # reported problems omit part numbers.
    has_generated_part = len(parts) == 2 and parts[1].get_filename() == PART_NAME
    texts = {}
    for number, part in enumerate(parts[:_PARTS_MAX], 1):
        texts[number] = part_text = _part_text(part)
        if part.get_content_type() == "text/plain" or kind_of(part_text) == HEADER:
            yield from (
                problem if has_generated_part else f"part {number}, {problem}"
                for problem in _document_problems(part_text)
            )
    if has_generated_part and kind_of(texts[1]) == HEADER:
        yield from _option_conflicts(texts[1], texts[2])


def mime_parts(text: str) -> list[tuple[str, str]]:
    """Return the file name and the text of each part. An unreadable message is its only part."""
    parts = [(part.get_filename(""), _part_text(part)) for part in _leaves(text)]
    return parts or [("", text)]


def _leaves(text: str) -> list[Message]:
    if _is_costly_mime(with_line_feeds(text)):
        return []
    try:
        return [part for part in message_from_string(text).walk() if not part.is_multipart()]
    except RecursionError:
        return []


def _part_text(part: Message) -> str:
    data = part.get_payload(decode=True)
    return data.decode(errors="replace") if isinstance(data, bytes) else ""


def _is_costly_mime(text: str) -> bool:
    """Return whether the MIME message would take too long to parse.

    The parser needs quadratic time for long headers, deep nesting and many parts.
    """
    headers = [header.lower() for header in _MIME_HEADER.findall(text)]
    containers = sum("multipart" in header or "message" in header for header in headers)
    return (
        containers > _MIME_CONTAINERS_MAX
        or max(map(len, headers), default=0) > _MIME_HEADER_MAX
        or text.count("\n--") > _MIME_BOUNDARIES_MAX
    )


def _option_conflicts(user_config: str, options: str) -> Iterator[str]:
    """Report the user's settings that make the generated SSH keys or password ineffective.

    `options` is the cloud-config that Blixard generated.
    """
    try:
        root, generated = parse_root(with_line_feeds(user_config)), parse_root(options)
    except InvalidYaml:
        return
    if value(generated, "password"):
        chpasswd = value(root, "chpasswd")
        if other := value(root, "password") or value(chpasswd, "users") or value(chpasswd, "list"):
            yield f"line {line(other)}: this sets passwords, so the password option is ignored"
    users = value(root, "users")
    if not isinstance(users, yaml.SequenceNode) or value(root, "user"):
        return
    for_default = value(generated, "password") or value(generated, "ssh_authorized_keys")
    if for_default and not any(user.value == "default" for user in items(users)):
        yield (
            f"line {line(users)}: the key and password options apply to the image's default user, "
            "which is not created: add '- default' to users"
        )


def _missing_header_problems(text: str) -> tuple[str, ...]:
    header_attempt = _HEADER_ATTEMPT.search(text)
    match = header_attempt or _DISTINCTIVE_KEY_LINE.search(text)
    if match is None:
        return ()
    number = text.count("\n", 0, match.start()) + 1 if header_attempt else 1
    return (f"line {number}: cloud-init ignores this user-data unless its first line is {HEADER}",)


def _yaml_problems(text: str, kind: str) -> tuple[str, ...]:
    try:
        root = parse_root(text)
    except InvalidYaml as error:
        return (f"{error}; cloud-init ignores this user-data",)
    expected_type = yaml.SequenceNode if kind == ARCHIVE else yaml.MappingNode
    lookalikes = tuple(yaml_lint.lookalikes(root))
    if root is not None and not isinstance(root, expected_type):
        what = "a list" if kind == ARCHIVE else "a mapping of keys to values"
        return (
            f"line {line(root)}: {what} must follow {kind}; cloud-init ignores this user-data",
            *lookalikes,
        )
    known = {*_TOP_LEVEL_KEYS, *chain(*_ITEM_KEYS.values())}
    return (*lookalikes, *_miscased_keys(root), *yaml_lint.duplicate_keys(root, known))


def _miscased_keys(top: yaml.Node | None) -> Iterator[str]:
    yield from yaml_lint.miscased_keys((key for key, _ in entries(top)), _TOP_LEVEL_KEYS)
    for name, known in _ITEM_KEYS.items():
        keys = (key for item in distinct(items(value(top, name))) for key, _ in entries(item))
        yield from yaml_lint.miscased_keys(keys, known)
