"""Each sentence of docs/operations/access-control.md has a test that fails if it is not true.

For a new sentence, add a phrase that occurs only in that sentence to PROMISES, with its test.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]

TABLE = "system/permissions/test_decision_table.py::test_all_transports_make_the_expected_decision"
ROLES = "security/test_policy.py::test_exactly_the_roles_of_the_table_hold_a_permission"
OTHER_WAY = (
    "system/permissions/test_actions.py::test_forbid_applies_to_every_call_with_the_same_effect"
)
BACKUP_QUOTA = "backups/test_quota.py::test_backups_are_limited_by_number_and_size"
NAMING = (
    "system/permissions/test_resource_naming.py"
    "::test_a_forbid_applies_however_the_resource_is_named"
)
NOT_SKIPPED = (
    "system/permissions/test_resource_naming.py::test_a_forbidden_backup_is_not_skipped_silently"
)
SPEAKS = "services/access/test_policies.py::test_policies_speak_of_labels_nodes_and_the_time"
NO_LIMIT = "services/access/test_policies.py::test_whoever_has_the_host_is_not_limited"
SHARED = "services/access/test_tenants.py::test_a_shared_image_can_be_had_and_put_back_as_it_was"
NEWEST = "services/access/test_tenants.py::test_a_name_without_a_version_is_no_other_tenants_image"
CERTIFICATE = (
    "daemon/access/test_client_certificates.py::test_it_acts_as_its_token_until_that_is_revoked"
)
FURTHER = "services/access/test_delegation.py::test_what_it_makes_reaches_no_further"
OUTLIVES = "services/access/test_delegation.py::test_what_it_has_made_outlives_it_and_is_known"
ITS_OWN = "services/access/test_delegation.py::test_a_team_makes_lists_and_revokes_its_own"
ITS_LOG = "services/access/test_delegation.py::test_a_team_reads_its_own_part_of_the_log"
GOES = (
    "services/vm/test_tenant_transfer.py"
    "::test_it_goes_with_its_volumes_and_the_image_that_nobody_else_needs"
)
EXACTLY = "services/access/test_quotas.py::test_exactly_to_the_limit_and_not_one_more"
DEFAULT_QUOTA = "services/access/test_quotas.py::test_tenants_without_a_quota_have_the_default_one"
FILTERS = "services/audit/test_search.py::test_each_filter"
DRAINS = "services/migration/test_drain.py::test_a_policy_binds_each_vm_that_a_drain_moves"
TUTORIAL = "system/lab/test_tutorial.py::test_every_command_runs"
TRIED = "services/audit/test_search.py::test_who_tried_to_change_or_see_what_is_anothers"

PROMISES = {
    "Every call, over any transport": TABLE,
    "As an admin, set a [quota]": TUTORIAL,
    "and sees only its own VMs": TUTORIAL,
    "To withdraw the access": "cli/test_image_token_status.py::test_tokens_are_listed_and_revoked",
    "| `unix:NAME` |": TABLE,
    "| `token:NAME` |": TABLE,
    "| `certificate:NAME` |": CERTIFICATE,
    "| `node:NAME` |": "security/test_policy.py"
    "::test_some_rights_come_with_how_a_caller_was_authenticated",
    "all operations in the cluster": ROLES,
    "| `operator` |": ROLES,
    "| `viewer` |": ROLES,
    "as a viewer, and read tokens' records": ROLES,
    "| `metrics` |": ROLES,
    "each valid token has a unique name": "daemon/access/test_tokens.py::test_a_name_is_one_tokens",
    "and streams are terminated": "services/test_sessions.py::test_it_is_revoked",
    "token list --all": "cli/test_image_token_status.py::test_tokens_are_listed_and_revoked",
    "After 30 days": "state/access/test_token_cleanup.py"
    "::test_api_tokens_go_a_while_after_they_ended",
    "A client certificate works like a token": CERTIFICATE,
    "is listed and revoked with the tokens": CERTIFICATE,
    "Web pages cannot call": "daemon/access/test_client_certificates.py"
    "::test_web_pages_cannot_use_the_certificate_of_a_browser",
    "belong to a *tenant*": "services/access/test_tenants.py::test_things_belong_to_who_makes_them",
    "A tenant exists as soon": "services/access/test_quotas.py"
    "::test_a_tenant_that_nobody_has_heard_of_is_warned_of",
    "other resources are reported as not found": "services/access/test_tenants.py"
    "::test_what_is_anothers_is_answered_as_what_is_not_there",
    "the call must name one of them": "services/access/test_tenants.py"
    "::test_a_tenant_is_named_where_it_is_not_clear",
    "Names are unique in the cluster": "services/access/test_tenants.py"
    "::test_a_name_that_others_have_is_taken_and_no_more",
    "A volume can be attached only": "services/access/test_tenants.py"
    "::test_a_clone_stays_in_the_tenant_and_a_volume_with_its_vms",
    "Images of the tenant `shared`": SHARED,
    "can declare them without changes": SHARED,
    "`--image debian`, without a version": NEWEST,
    "image, give its version": NEWEST,
    "`--image debian:12`": NEWEST,
    "has no cluster-wide permissions": TABLE,
    "In a playbook, use": "collection:test_a_vm_is_moved_to_another_tenant_in_one_call",
    "The guest keeps running": GOES,
    "volumes are transferred to the": "services/vm/test_tenant_transfer.py"
    "::test_an_image_that_others_need_stays_and_that_is_said",
    "has open in the guest": "services/test_sessions.py::test_its_vm_moves_to_another_tenant",
    "must fit the new tenant's quota": "services/vm/test_tenant_transfer.py"
    "::test_the_new_tenants_quota_counts_all_of_it",
    "fails if its `tenant` differs": "services/vm/test_tenant_transfer.py"
    "::test_a_name_that_two_teams_want_moves_nothing",
    "create, list and revoke tokens": ITS_OWN,
    "list tokens; read that part": ITS_LOG,
    "without a tenant restriction can delegate": "services/access/test_delegation.py"
    "::test_a_token_that_was_made_before_gains_nothing",
    "A token created by a delegated token": FURTHER,
    "stays valid when its creator": OUTLIVES,
    "--method CreateToken` names it": OUTLIVES,
    "A policy that names the creator": OUTLIVES,
    "`'*'` is the quota": DEFAULT_QUOTA,
    "are exempt from it": DEFAULT_QUOTA,
    "Stopped VMs count too": EXACTLY,
    "A running guest counts": "services/access/test_quotas.py"
    "::test_a_running_guest_counts_as_it_runs",
    "that would exceed a limit is": EXACTLY,
    "above a new limit keeps": "services/access/test_quotas.py"
    "::test_who_is_above_a_new_limit_keeps_what_it_has_and_may_shrink",
    "previously unknown tenant": "services/access/test_quotas.py"
    "::test_a_tenant_that_nobody_has_heard_of_is_warned_of",
    "Roles and tenants are policies": "security/test_cedar.py"
    "::test_the_default_set_says_what_the_tables_say",
    "You can add your own policies": "services/access/test_policies.py"
    "::test_a_policy_binds_once_it_is_set_and_until_it_is_deleted",
    "| `principal` |": "security/test_cedar.py"
    "::test_own_policies_permit_and_forbid_by_name_method_and_tenant",
    "| `action` |": "security/test_cedar.py"
    "::test_own_policies_permit_and_forbid_by_name_method_and_tenant",
    "| `resource` |": SPEAKS,
    "| `context` |": "security/test_cedar.py::test_the_time_is_the_hour_and_the_day_in_utc",
    "can remove its labels": "services/access/test_policies.py"
    "::test_a_label_protects_where_it_cannot_be_taken_away",
    "**Authorization checks a call's effects**": OTHER_WAY,
    "with `state: absent`": OTHER_WAY,
    "in check mode too": OTHER_WAY,
    "Creating a running VM": "system/permissions/test_actions.py"
    "::test_rename_is_authorized_on_both_names",
    "A policy on `ApplyVm` itself": "system/permissions/test_actions.py"
    "::test_policy_on_apply_vm_applies_to_all_its_effects",
    "A caller that is forbidden `CreateVm`": OTHER_WAY,
    "A permit for one of these": "system/permissions/test_actions.py"
    "::test_permit_for_clone_import_or_adopt_is_sufficient",
    "To move a VM to another tenant": "services/vm/test_tenant_transfer.py"
    "::test_policies_bind_on_both_sides",
    "requires `MigrateVm`": "system/permissions/test_actions.py"
    "::test_vm_cannot_migrate_to_a_node_where_creating_it_is_forbidden",
    "The policy on `n3` above": "system/permissions/test_actions.py"
    "::test_vm_cannot_migrate_to_a_node_where_creating_it_is_forbidden",
    "can watch its migrations": TABLE,
    "can confirm that a host is fenced": TABLE,
    "is authorized on both nodes": "state/replication/test_failover.py"
    "::test_the_audit_log_and_the_policies_hear_of_both_nodes",
    "needs that permission too": "backups/test_fenced_restores.py"
    "::test_host_is_off_takes_an_admin_and_a_vm_to_replace",
    "Old disks are listed for": "state/replication/test_failover.py"
    "::test_an_old_disk_stays_until_its_node_has_removed_it",
    "A drain is authorized as if": DRAINS,
    "is the node named in the request": DRAINS,
    "A clone also requires access": "services/access/test_policies.py"
    "::test_a_copy_is_judged_by_what_it_is_made_of",
    "that cannot see an image": "system/permissions/test_actions.py"
    "::test_hash_gives_no_access_to_an_image_that_a_policy_hides",
    "Backups are limited by": BACKUP_QUOTA,
    "with the full size of its disks": BACKUP_QUOTA,
    "Backups of deleted VMs count": "backups/test_quota.py::test_which_backups_count",
    "A schedule is limited too": "services/backup/test_schedules.py"
    "::test_a_schedule_rotates_at_the_quota_and_does_not_grow_beyond_it",
    "the backups that it is still taking": "backups/test_quota.py"
    "::test_concurrent_backups_of_a_node_do_not_exceed_the_limit",
    "the usage in the fullest store": "collection/modules/test_backups.py"
    "::test_backup_limits_are_declared_and_shown",
    "does not depend on how a request names": NAMING,
    "needs a permit for the backup's VM": "system/permissions/test_resource_naming.py"
    "::test_a_permit_applies_however_a_backup_is_named",
    "recorded in the backup": NOT_SKIPPED,
    "A denied call fails with": NOT_SKIPPED,
    "omits those that a policy denies": NOT_SKIPPED,
    "its former tenant may do": "system/permissions/test_resource_naming.py"
    "::test_the_old_tenant_keeps_its_backups_after_a_vm_changes_tenant",
    "A restore that changes labels": "backups/test_restore.py"
    "::test_what_a_policy_forbids_is_not_had_by_a_restore",
    "`RestoreVmDisk` is denied": "backups/test_disk_restore.py::test_policies_and_quotas_apply",
    "also covers `DeleteOldDisk`": "system/permissions/test_resource_naming.py"
    "::test_an_old_disk_is_authorized_on_its_vm",
    "a denied read of an existing resource": NAMING,
    "refers to an unknown action": "security/test_cedar.py"
    "::test_an_error_is_said_once_and_where_it_is",
    "that can never match": "security/test_cedar.py::test_what_never_matches_is_told",
    "on every node": "services/access/test_policies.py::test_a_policy_binds_on_every_node",
    "A list call is authorized as a whole": "services/access/test_policies.py"
    "::test_a_list_is_judged_as_a_whole",
    "Policies do not apply to callers": "services/access/test_policies.py"
    "::test_whoever_has_the_host_cannot_be_locked_out",
    "`limits.calls_per_second`": "security/test_rate_limit.py::test_a_burst_then_the_rate",
    "Unix socket is not limited": NO_LIMIT,
    "retry after that delay, for at most 30 seconds": "client/test_retry.py"
    "::test_who_calls_too_often_comes_back_as_told_until_the_budget_is_spent",
    "The audit log records each change": "services/audit/test_audit.py"
    "::test_each_change_is_recorded_with_who_and_what",
    "that tries to change or read": TRIED,
    "logged once per resource": "security/audit/test_denied_reads.py"
    "::test_names_without_end_do_not_fill_the_disk",
    "a record with their number": "security/audit/test_denied_reads.py"
    "::test_the_first_is_written_and_the_rest_counted",
    "Who deleted `web1`?": "cli/access/test_policy_quota.py::test_an_auditor_asks_who_did_what",
    "What did the contractor do?": FILTERS,
    "Who tried to change": TRIED,
    "Reading the complete log requires": "services/audit/test_audit.py"
    "::test_auditors_and_admins_alone_may_read_it",
    "A delegated token sees": ITS_LOG,
    "Any node answers for all": "services/audit/test_search.py"
    "::test_a_node_that_does_not_answer_is_named",
    "each name that it has had": "services/audit/test_search.py"
    "::test_a_vm_is_followed_through_its_names",
    "Records say what was `created`": "services/audit/test_search.py"
    "::test_what_tokens_policies_and_quotas_changed_to",
    "Records written before feature level 8": "services/audit/test_search.py"
    "::test_records_of_older_levels_stay_as_members_that_know_no_more_write_them",
    "tamper detection is explained": "services/audit/test_audit.py"
    "::test_tampering_is_named_by_the_api",
    "[decision 7]": "services/audit/test_audit.py::test_tampering_is_named_by_the_api",
}
COLLECTION = "ansible_collections/blixard/core/tests/unit/plugins/module_utils/test_vm.py"


def sentences() -> list[str]:
    """Return the page's sentences and table rows, without its code blocks."""
    page = (ROOT / "docs/operations/access-control.md").read_text()
    found: list[str] = []
    for block in re.sub(r"^```.*?^```\n", "", page, flags=re.S | re.M).split("\n\n"):
        lines = [line for line in block.strip().splitlines() if not line.startswith("#")]
        if lines and lines[0].startswith("|"):
            found += lines[2:]
        elif lines:
            found += re.split(r"(?<=[.:]) (?=[A-Z`'\[*])", " ".join(lines))
    return found


def test_every_sentence_has_a_test() -> None:
    found = sentences()
    for sentence in found:
        assert [phrase for phrase in PROMISES if phrase in sentence], sentence
    for phrase in PROMISES:
        assert len([sentence for sentence in found if phrase in sentence]) == 1, phrase


@pytest.mark.parametrize("test", sorted(set(PROMISES.values())))
def test_referenced_test_exists(test: str) -> None:
    place, _, name = test.rpartition(":")
    file = ROOT / COLLECTION if place == "collection" else ROOT / "tests" / place.rstrip(":")
    assert re.search(rf"^(async )?def {name}\(", file.read_text(), re.M), test
