"""Commands for migration, drain, rebalancing and operations."""
