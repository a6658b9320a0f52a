---
minor_changes:
  - rolling_migration role - ``blixard_canary`` tests each updated host with temporary guests.
  - blixard_node - ``admitted_vms`` exempts VMs from a cordon.
bugfixes:
  - rolling_migration role - a host that is worse than before its turn stays cordoned, and ends the run.
  - rolling_migration role - replicas and high availability recover before the next host's turn.
