// Each VM's last backup, and the VMs that no schedule backs up.
import { href } from "../../app/router.js";
import { Button, Icon, None, Notice, Time } from "../../components/index.js";
import { compareNames, count, number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useVms } from "../../store/cluster.js";

const NAMES_SHOWN = 10;
const UNSCHEDULED = "No backup schedule";

/** @param {{backup?: Schema<"BackupCoverage"> | null}} props */
export function LastBackup({ backup }) {
  if (!backup) return html`<${None} />`;
  if (!backup.last) return html`<span class="muted">${backup.scheduled ? "None yet" : "No schedule"}</span>`;
  const mark =
    !backup.scheduled &&
    html`<span role="img" aria-label=${UNSCHEDULED} title=${UNSCHEDULED}><${Icon} name="warn" /></span>`;
  return html`<span class="last-backup">${mark}<${Time} ms=${backup.last.at_ms} /></span>`;
}

/**
 * Returns the rows for the details of a VM.
 * @param {Schema<"BackupCoverage">} backup
 */
export function backupFacts({ last, scheduled, schedules }) {
  const link = schedules.length > 0 && html`<a href=${href("backups", "schedules")}>${schedules.join(", ")}</a>`;
  return [
    [
      "Last backup",
      last ? html`<${Time} ms=${last.at_ms} /> <span class="muted">in store ${last.store}</span>` : "None",
    ],
    ["Backup schedule", link || (scheduled ? "A schedule for all tenants" : "None")],
  ];
}

export function UnscheduledVms() {
  const names = [...useVms().values()]
    .filter((vm) => vm.backup?.scheduled === false)
    .map((vm) => vm.name)
    .sort(compareNames);
  if (!names.length) return null;
  const more = names.length > NAMES_SHOWN && ` and ${number(names.length - NAMES_SHOWN)} more`;
  const list = html`<${Button} small href=${href("vms", { q: "backup:unscheduled" })}>Show the VMs<//>`;
  return html`<${Notice} title="${count(names.length, "VM")} without a backup schedule" actions=${list}>
    ${names.slice(0, NAMES_SHOWN).join(", ")}${more}
  <//>`;
}
