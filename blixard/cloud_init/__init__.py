"""Generates cloud-init's user-data and network-config, and checks them for mistakes. No I/O.

cloud-init ignores input that it does not understand, so mistakes would otherwise appear only at the
guest's first boot. Start with `blixard.cloud_init.user_data` (checks) and
`blixard.cloud_init.first_boot` (generation).

Creating a VM with an SSH key and a password proceeds as follows:

1. In the client, `blixard.cloud_init.public_keys.read` parses the key, and
   `blixard.cloud_init.passwords.hashed` hashes the password.
2. `blixard.cloud_init.first_boot.user_data` combines both with the user's own user-data.
3. In the daemon, `blixard.cloud_init.user_data.problems` and `blixard.cloud_init.network.problems`
   produce warnings with line numbers.
"""
