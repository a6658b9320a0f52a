"""Benchmarks that compare Blixard with other tools: ``python -m bench --list``."""
