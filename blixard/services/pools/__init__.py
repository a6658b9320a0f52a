"""The handlers for storage pools."""
