"""Rules for imports, restores and backup schedules."""
