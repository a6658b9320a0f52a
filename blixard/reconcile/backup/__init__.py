"""Takes and prunes backups. The schedule loop and the API handlers both call these modules."""
