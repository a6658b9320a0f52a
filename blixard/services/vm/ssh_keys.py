"""Lists the public SSH keys in a VM's user-data, and reveals nothing else of that text."""

from __future__ import annotations

from blixard.cloud_init import logins
from blixard.images.remote.known_hosts import fingerprint
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.model.requests.vm import SshKey
from blixard.security.secretbox import SecretBox


def ssh_keys(vm: VmRecord, secrets: SecretBox) -> tuple[SshKey, ...]:
    """Return the distinct keys of each user. Parsing can take long."""
    sealed = vm.sealed_user_data
    text = secrets.open(sealed, user_data_of(vm.uuid)) if sealed else vm.spec.user_data
    keys = (
        SshKey(user=user, fingerprint=fingerprint(key), comment=comment)
        for user, lines in logins.read(text).keys.items()
        for key, comment in filter(None, map(logins.key_and_comment, lines))
    )
    return tuple(dict.fromkeys(keys))
