"""Plans one migration and estimates its duration. Start with `plan`."""
