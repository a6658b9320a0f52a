---
minor_changes:
  - rolling_migration role - drain a host whose guests run in an outdated QEMU (``blixard_migrate_outdated``).
  - rolling_migration role - upgrade the hosts from Debian 12 to 13 with ``blixard_debian_release``.
  - blixard_member, cluster role - name the VMs that lose high availability with a voter.
bugfixes:
  - roles - ask the daemon for the node's name, so that upper-case and changed host names work.
  - roles - call the daemon of the inventory host, whatever the controller's ``BLIXARD_ENDPOINT`` is.
  - rolling_migration role - detect a new kernel whose version has another Debian suffix.
  - verify role - work with ``ansible_python_interpreter=auto_silent``.
