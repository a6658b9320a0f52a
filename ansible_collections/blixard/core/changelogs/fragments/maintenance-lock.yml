---
minor_changes:
  - The roles that use the maintenance lock accept ``blixard_lock_owner``.
  - blixard_maintenance_lock - add ``keep_nodes`` and the result ``description``. ``ttl`` accepts units.
  - blixard_node - return the routine effects of a drain as ``notes``, and not as warnings.
  - host_network - accept all bond modes, and take over STP timers and Wake-on-LAN.
bugfixes:
  - blixard_maintenance_lock - the quorum check counts all hosts of a batch, and an ad hoc command needs ``owner``.
  - host_network - ``primary`` stands for an existing bond, and the refusal prints the bond's entry.
  - rolling_migration - a command that outlives its task keeps the lock, and prevents the next run's reboot.
