"""The handlers for the trash, which is in `blixard.reconcile.deletion`."""
