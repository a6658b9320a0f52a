"""Finds the SSH keys and the password in user-data, which a booted guest can still get.

Source: the modules ssh, set_passwords and users_groups in
https://docs.cloud-init.io/en/latest/reference/modules.html
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import yaml

from blixard.cloud_init.first_boot import HEADER, PART_NAME, is_mime, kind_of
from blixard.cloud_init.user_data import mime_parts
from blixard.cloud_init.yaml_nodes import InvalidYaml, distinct, entries, items, parse_root, value
from blixard.model.replicated.logins import DEFAULT_USER, Accounts, Logins, SuppliedKey
from blixard.model.syntax.text_files import with_line_feeds

_KEYS = "ssh_authorized_keys"
_KEY = re.compile(r"(?:^|\s)(?:ssh|ecdsa|sk)-[\w@.-]{1,80}\s+(AAAA[A-Za-z0-9+/=]+)(?:\s|$)")
_HASH = re.compile(r"\$(1|2a|2y|5|6)\$[^$]+\$.")
_RANDOM_PASSWORDS = {"R", "RANDOM"}
_TRUTH = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


@dataclass(frozen=True)
class UserDataLogins:
    """The lines for each user's authorized_keys file, and the default user's password.

    `rest` is equal for two texts that differ only in these values.
    """

    accounts: Accounts
    keys: dict[str, tuple[str, ...]]
    password: str = field(repr=False)
    rest: tuple[str, ...] = field(repr=False)

    def digests(self, accounts: Accounts, fingerprint: Callable[[str], str]) -> Logins:
        """Return the logins of the users that exist in a guest with `accounts`."""
        keys = (
            supplied_key(user, line) for user in accounts.users for line in self.keys.get(user, ())
        )
        password = self.password if DEFAULT_USER in accounts.users else ""
        return Logins(tuple(dict.fromkeys(filter(None, keys))), fingerprint(password))

    def first_boot_data(self, accounts: Accounts) -> object:
        """Return what a guest with `accounts` gets only at a first boot, for a comparison."""
        keys = {user: set(lines) for user, lines in self.keys.items() if user not in accounts.users}
        return self.rest, keys, "" if DEFAULT_USER in accounts.users else self.password


def supplied_key(user: str, line: str) -> SuppliedKey | None:
    """Return the digests of a line of an authorized_keys file, or None if it has no key."""
    match = None if line.lstrip().startswith("#") else _KEY.search(line)
    if match is None:
        return None
    return SuppliedKey(user, _digest(match[1]), _digest(" ".join(line.split())))


def key_and_comment(line: str) -> tuple[bytes, str] | None:
    """Return the key and the comment of a line in `UserDataLogins.keys`; None for a cut-off key."""
    if match := _KEY.search(line):
        with suppress(binascii.Error):
            return base64.b64decode(match[1]), line[match.end() :].strip()
    return None


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:32]


def is_hash(password: str) -> bool:
    """Return whether cloud-init takes a password for a hash."""
    return bool(_HASH.match(password))


def plan_keys(
    present: Sequence[str], wanted: Sequence[str], supplied: Collection[SuppliedKey]
) -> tuple[list[str], list[str]]:
    """Return the lines to add to an authorized_keys file, and the lines to remove afterwards.

    A withdrawn key goes whatever its options. A wanted key keeps options that the guest has set.

    :param supplied: the keys that the file may have from Blixard.
    """
    wanted_keys = {line: key for line in wanted if (key := supplied_key("", line))}
    withdrawn = {each.key for each in supplied} - {each.key for each in wanted_keys.values()}
    outdated = {each.line for each in supplied} - {each.line for each in wanted_keys.values()}
    found = {line: key for line in present if (key := supplied_key("", line))}
    remove = [line for line, key in found.items() if key.key in withdrawn or key.line in outdated]
    remaining = {found[line].key for line in found.keys() - set(remove)}
    return [line for line, key in wanted_keys.items() if key.key not in remaining], remove


def read(text: str) -> UserDataLogins:
    """Return the logins that cloud-init would set up at a first boot with this user-data."""
    config: dict[str, yaml.Node] = {}
    other_parts = []
    for name, part in mime_parts(text) if is_mime(text) else [("", text)]:
        root = _parse_cloud_config(part)
        if root is None:
            other_parts += [part] if part.strip() else []
        for key, node in entries(root):
            if name != PART_NAME or key.value not in config:
                config[key.value] = node
            elif isinstance(node, yaml.SequenceNode):  # the merge rule of the generated part
                both = [*items(config[key.value]), *node.value]
                config[key.value] = yaml.SequenceNode(node.tag, both)
    keys: dict[str, tuple[str, ...]] = {}
    for user, key_list in _key_lists(config):
        if lines := tuple(_key_lines(key_list)):
            keys[user] = keys.get(user, ()) + lines
    password = _password(config)
    rest = _other_settings(config, has_password=bool(password))
    return UserDataLogins(_accounts(config), keys, password, (*other_parts, *rest))


def _parse_cloud_config(text: str) -> yaml.Node | None:
    """Return the mapping of a cloud-config, or None for any other text."""
    if kind_of(text) != HEADER:
        return None
    try:
        root = parse_root(with_line_feeds(text)) or yaml.MappingNode("", [])
    except InvalidYaml:
        return None
    return root if isinstance(root, yaml.MappingNode) else None


def _text(node: yaml.Node | None) -> str:
    is_text = isinstance(node, yaml.ScalarNode) and not node.tag.endswith(":null")
    return str(node.value) if node and is_text else ""


def _accounts(config: dict[str, yaml.Node]) -> Accounts:
    user, users = config.get("user"), config.get("users")
    listed = [_text(value(each, "name") or each) for each in distinct(items(users))]
    named = tuple(dict.fromkeys(name for name in listed if name not in {"", "default"}))
    has_default = user or users is None or "default" in (*listed, *_text(users).split(","))
    disables_root = _TRUTH.get(_text(config.get("disable_root")).lower())
    return Accounts(
        users=(DEFAULT_USER, *named) if has_default else named,
        default_user=_text(value(user, "name") or user),
        root_has_keys=None if disables_root is None else not disables_root,
    )


def _key_lists(config: dict[str, yaml.Node]) -> Iterator[tuple[str, yaml.Node | None]]:
    yield DEFAULT_USER, config.get(_KEYS)
    yield DEFAULT_USER, value(config.get("user"), _KEYS)
    for user in distinct(items(config.get("users"))):
        if name := _text(value(user, "name")):
            yield name, value(user, _KEYS)


def _key_lines(node: yaml.Node | None) -> Iterator[str]:
    for text in map(_text, distinct(items(node) or [node])):
        yield from (line.strip() for line in text.split("\n") if supplied_key("", line))


def _password(config: dict[str, yaml.Node]) -> str:
    password, chpasswd = _text(config.get("password")), config.get("chpasswd")
    is_overridden = value(chpasswd, "users") or value(chpasswd, "list")
    return "" if is_overridden or password in _RANDOM_PASSWORDS else password


def _other_settings(config: dict[str, yaml.Node], *, has_password: bool) -> Iterator[str]:
    """Yield the settings other than keys and the password as one text, if there are any."""
    rest = {key: node for key, node in config.items() if key != _KEYS}
    if has_password:
        del rest["password"]
        if [key.value for key, _ in entries(rest.get("chpasswd"))] == ["expire"]:
            del rest["chpasswd"]
    if "user" in rest:
        rest["user"] = _without_keys(rest["user"])
    if users := list(distinct(items(rest.get("users")))):
        rest["users"] = yaml.SequenceNode(rest["users"].tag, list(map(_without_keys, users)))
    pairs = [(yaml.ScalarNode("tag:yaml.org,2002:str", key), rest[key]) for key in sorted(rest)]
    if pairs:
        try:
            yield yaml.serialize(yaml.MappingNode("tag:yaml.org,2002:map", pairs), canonical=True)
        except RecursionError:
            yield from sorted(rest)


def _without_keys(user: yaml.Node) -> yaml.Node:
    if not isinstance(user, yaml.MappingNode):
        return user
    return yaml.MappingNode(user.tag, [pair for pair in entries(user) if pair[0].value != _KEYS])
