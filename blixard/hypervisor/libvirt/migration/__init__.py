"""Live and offline migration. Start with `outgoing` (the source) and `incoming` (the target)."""
