"""RPCs for VM backups, restores and schedules. Start with `service`."""
