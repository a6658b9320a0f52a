---
minor_changes:
  - blixard_vm, blixard_vms - ``ssh_keys``, ``password`` and ``packages`` write the user-data for them. The password is
    hashed on the controller.
  - modules - sizes may be written ``2G`` or ``2Gi``, MAC addresses with capitals or hyphens, and endpoints as ``HTTPS://``,
    ``unix:/PATH`` or with an IPv6 address without brackets.
  - modules - ``wait_timeout`` and the other options that count seconds take a duration such as ``1h 30m``.
  - modules - a value that has kept typographic quotes is warned of.
bugfixes:
  - blixard_vm - an unquoted MAC address of digits that begins with 60 or more is no longer taken for another one.
  - blixard_vm, blixard_policy - a byte order mark before ``user_data``, ``network_config`` or ``text`` is dropped.
