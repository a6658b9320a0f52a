---
minor_changes:
  - node and relay roles - ``blixard_deb`` installs and upgrades Blixard from its Debian package, and takes over an
    installation from a wheel. Hosts then need no Python package index.
  - rolling_upgrade playbook - also upgrade the hosts in the group ``blixard_relay``, one at a time.
