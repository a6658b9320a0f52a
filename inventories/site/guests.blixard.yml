---
# The running VMs that playbooks/site.yml has created, in groups such as role_web and team_shop.
plugin: blixard.core.blixard
labels: {managed_by: site}
filters:
  - blixard.status.state == 'running'
keyed_groups:
  - {key: blixard.spec.labels.role, prefix: role}
  - {key: blixard.tenant, prefix: team}
# The controller has no route to the teams' networks, so tasks run through the guest agent.
guest_connection: always
compose:
  ansible_python_interpreter: "'/usr/bin/python3'"
