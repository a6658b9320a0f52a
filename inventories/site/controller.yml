---
# The modules call the cluster from this machine, at the endpoints in BLIXARD_ENDPOINT.
all:
  hosts:
    localhost:
      ansible_connection: local
      ansible_python_interpreter: "{{ ansible_playbook_python }}"
