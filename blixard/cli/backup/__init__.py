"""Commands for VM backups and their schedules. Start with `commands`."""
