---
minor_changes:
  - rolling_migration, node, etcd, relay and host_network roles - hold the cluster's maintenance lock during
    disruptive steps. ``blixard_lock_timeout`` makes a second run wait instead of fail.
  - node role - with three or more voters, restart a daemon that the quorum needs only with
    ``blixard_without_majority``.
bugfixes:
  - rolling_migration role - check the quorum again just before each disruptive step.
  - rolling_migration role - do not report a host that did not come back as rebooted.
  - rolling_migration role - accept ``blixard_health_timeout`` as text, as ``-e name=value`` passes it.
  - rolling_migration role - ``-e blixard_without_majority=false`` no longer skips the quorum checks.
