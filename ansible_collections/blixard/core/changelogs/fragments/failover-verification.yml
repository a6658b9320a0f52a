---
minor_changes:
  - blixard_ha_info - return the expected time of each failover in ``failover_seconds`` and ``delay_reason``.
  - blixard_vm_info - return the verification after a failover in ``status.protection.verification``.
