"""Lists what a tenant owns, and plans its removal. Start with `service`."""
