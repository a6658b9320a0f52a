---
# The hosts of a batch take turns, because a canary's cleanup deletes the test guests of all hosts.
- name: Run the canary on one host at a time
  ansible.builtin.include_tasks: ../canary.yml
  loop: ["{{ inventory_hostname }}"]
  loop_control:
    loop_var: blixard_canary_host
