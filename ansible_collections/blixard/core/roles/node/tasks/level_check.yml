---
- name: Find the feature level of the host's cluster
  ansible.builtin.command:
    argv: "{{ blixard_survey_command }}"
    stdin: "{{ lookup('ansible.builtin.file', 'upgrade_survey.py') }}"
  register: blixard_surveyed
  changed_when: false
  check_mode: false
  ignore_unreachable: true # a later task reports the host
  any_errors_fatal: false # Otherwise an unreachable host ends the play, even if it is ignored.

- name: Record the host's feature level
  ansible.builtin.set_fact:
    blixard_survey: "{{ blixard_surveyed.stdout | from_json }}"
  when: blixard_surveyed is reachable

- name: Refuse a cluster that is too old for a rolling upgrade # noqa: jinja[spacing]
  ansible.builtin.fail:
    msg: >-
      Nothing was changed.
      {%- if blixard_joint_records %}
      A joint upgrade is unfinished. To continue it, run blixard.core.rolling_upgrade with
      -e blixard_joint_upgrade=true.
      {%- else %}
      The cluster has feature level {{ blixard_old_surveys | map(attribute='level') | min }}, and this version needs
      level 23, that of Blixard 0.19.0. Either upgrade to 0.19.0 first, with the collection of 0.19.0, or upgrade all
      daemons together: run blixard.core.rolling_upgrade with -e blixard_joint_upgrade=true. Guests then keep
      running, but the API and high availability pause.
      {%- endif %}
      See docs/getting-started/upgrade.md.
  any_errors_fatal: true
  when: blixard_old_surveys | length > 0 and not blixard_may_upgrade_jointly | default(false) | bool

- name: Refuse a cluster whose feature level is unknown
  ansible.builtin.fail:
    msg: >-
      Nothing was changed. No daemon responds, so the cluster may be too old for this version. Start blixardd on a
      host. If it needs a repair first, use the collection and the package of the installed version.
  any_errors_fatal: true
  when:
    - blixard_surveys | selectattr('verdict', 'eq', 'unknown') | list | length > 0
    - blixard_surveys | selectattr('level') | list | length == 0
