---
- name: Record the failed preflight checks
  ansible.builtin.set_fact:
    blixard_against: >-
      {{ blixard_checks | selectattr('failed') | map(attribute='message')
         | map('regex_replace', '^', inventory_hostname ~ ': ') }}

- name: Fail if a preflight check failed
  ansible.builtin.include_tasks: refused.yml
  when: blixard_objections | length > 0

# This is stored as a fact because the leader can change during the run.
- name: Divide the hosts into batches
  ansible.builtin.set_fact:
    blixard_turns: >-
      {{ blixard_works | blixard.core.rolling_turns(blixard_cluster,
                                                    at_once=1 if blixard_debian_release else blixard_at_once | int,
                                                    without_majority=blixard_without_majority | bool) }}
  run_once: true
