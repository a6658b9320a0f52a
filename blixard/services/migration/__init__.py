"""RPCs for migration, drain, rebalancing and operations. Start with `operations`."""
