"""Exports the cluster's resources as an Ansible playbook.

Start at `service.py`. The other modules are pure: `selection` chooses the resources, `tasks` orders
their tasks, `options` converts records to module options, and `document` writes the YAML.
"""
