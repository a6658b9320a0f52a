"""Rules for membership and node removal, and the backup of the state."""
