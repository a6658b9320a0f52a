"""Plans operations with several migrations: drain, moving VMs back, and rebalancing."""
