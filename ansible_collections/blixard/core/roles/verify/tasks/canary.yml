---
# The role rolling_migration runs this file on one host at a time.
- name: Read the node's settings
  ansible.builtin.command:
    argv: "{{ blixard_verify_probe + ['describe'] }}"
  register: blixard_verify_description
  changed_when: false

- name: List the nodes
  blixard.core.blixard_node_info:
  register: blixard_verify_nodes

- name: List the networks
  blixard.core.blixard_network_info:
  register: blixard_verify_networks

- name: Plan the canary
  ansible.builtin.set_fact:
    blixard_verify_run: "blixard-verify-{{ '%08x' | format(4294967296 | random) }}"
    blixard_verify_seen: {}
    blixard_verify_plan: >-
      {{ blixard_verify_description.stdout | from_json | blixard.core.verify_canary_plan(
           host=inventory_hostname, nodes=blixard_verify_nodes.nodes, networks=blixard_verify_networks.networks,
           accepted=blixard_verify_accepted, avoided=blixard_verify_avoided | default([])) }}

- name: Admit the test guests to the cordoned node
  blixard.core.blixard_node:
    name: "{{ blixard_verify_host.node }}"
    state: cordoned
    admitted_vms: "{{ blixard_verify_plan.admitted | map('regex_replace', '^', blixard_verify_run) }}"
  when: blixard_verify_plan.admitted | length > 0

- name: Run the checks
  ansible.builtin.include_tasks: step.yml
  loop: "{{ blixard_verify_plan.steps }}"
  loop_control:
    loop_var: blixard_verify_step
    label: "{{ blixard_verify_step.id }}"

- name: Judge the observations
  vars:
    blixard_verify_verdict: "{{ blixard_verify_seen | blixard.core.verify_canary_verdict(plan=blixard_verify_plan) }}"
  block:
    - name: Show the results of the canary
      ansible.builtin.debug:
        msg: "{{ blixard_verify_verdict.results }}"

    - name: Fail if a check has failed
      ansible.builtin.fail:
        msg: "the canary has failed: {{ blixard_verify_verdict.failures | join(' ') | trim('.') }}"
      when: blixard_verify_verdict.failures | length > 0
