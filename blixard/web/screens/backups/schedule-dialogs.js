// The dialogs that create, change, prune and delete backup schedules.
import { useState } from "preact/hooks";
import {
  ChangeDialog,
  Facts,
  NumberField,
  PlanList,
  Segmented,
  SelectField,
  TextField,
  Time,
} from "../../components/index.js";
import { changedFields } from "../../lib/diff.js";
import { bytes, capitalize, count, dateTime, duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { parseInlinePairs } from "../../lib/parse.js";
import { TenantField } from "../access/tenant-field.js";
import { CheckFields, checksFormOf, checksOf } from "./drills.js";
import { describeRetention, describeTimes, labelList, RETENTION_RULES } from "./schedule-text.js";
import { useStores } from "./stores.js";

/** @typedef {{schedule: Schema<"BackupSchedule">, onClose: () => void}} ScheduleDialogProps */
/** @typedef {ReturnType<typeof formOf>} Form */

export const SET_SCHEDULE = "BackupScheduleService/SetBackupSchedule";
const HOUR_SECONDS = 3600;
const DAY_SECONDS = 24 * HOUR_SECONDS;
const MAX_NAMED = 8;
const SELECTIONS = [
  { value: "all", label: "All VMs" },
  { value: "labels", label: "By label" },
  { value: "vms", label: "By name" },
];
const TIMINGS = [
  { value: "at", label: "At fixed times" },
  { value: "every", label: "At an interval" },
];

/** @param {Schema<"BackupScheduleSpec">} [spec] */
function formOf(spec) {
  const selection = !spec || spec.all_vms ? "all" : spec.vms.length ? "vms" : "labels";
  return {
    name: spec?.name ?? "",
    selection,
    labels: labelList(spec?.labels ?? {}),
    vms: spec?.vms.join(", ") ?? "",
    store: spec?.store ?? "",
    timing: spec?.every_seconds ? "every" : "at",
    hours: (spec?.every_seconds || 6 * HOUR_SECONDS) / HOUR_SECONDS,
    at: spec?.at.join(", ") || "02:30",
    weekdays: spec?.weekdays.join(", ") ?? "",
    time_zone: spec?.time_zone ?? Intl.DateTimeFormat().resolvedOptions().timeZone,
    drill_days: (spec?.drill?.every_seconds ?? 0) / DAY_SECONDS,
    yearly: 0,
    ...(spec?.keep ?? { last: 0, daily: 7, weekly: 4, monthly: 0 }),
  };
}

/** @param {string} text */
function splitList(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** @param {Form} form */
function specOf(form) {
  const selection = {
    all: { all_vms: true },
    labels: { labels: parseInlinePairs(form.labels) },
    vms: { vms: splitList(form.vms) },
  }[form.selection];
  const times =
    form.timing === "every"
      ? { every_seconds: Math.round(form.hours * HOUR_SECONDS) }
      : { at: splitList(form.at), weekdays: splitList(form.weekdays) };
  const keep = Object.fromEntries(RETENTION_RULES.map((rule) => [rule, form[rule] || 0]));
  return { ...selection, ...times, store: form.store, time_zone: form.time_zone, keep };
}

/** @param {Schema<"BackupScheduleReply">} reply */
function schedulePlan({ changed, schedule }) {
  if (!changed || !schedule) return html`<${PlanList} items=${[{ icon: "ok", text: "Nothing would change." }]} />`;
  const names = schedule.vms.map((vm) => vm.name);
  const due = schedule.vms.filter((vm) => vm.state === "due").length;
  const atOnce = due > 0 && `At once for ${count(due, "VM")}, then `;
  const items = [
    ["Backs up", names.length && names.length <= MAX_NAMED ? names.join(", ") : count(names.length, "VM")],
    ["When", describeTimes(schedule.spec)],
    [
      "Next run",
      !schedule.next_at_ms ? "None while paused" : html`<span>${atOnce}<${Time} ms=${schedule.next_at_ms} /></span>`,
    ],
    ["Keeps", capitalize(describeRetention(schedule.spec))],
    schedule.spec.drill && ["Drills", `Every ${duration(schedule.spec.drill.every_seconds)}`],
  ];
  return html`<${Facts} items=${items} />`;
}

/** @param {{schedule?: Schema<"BackupSchedule">, onClose: () => void}} props Without `schedule`, creates a schedule. */
export function ScheduleDialog({ schedule, onClose }) {
  const [form, setForm] = useState(() => formOf(schedule?.spec));
  const [tenant, setTenant] = useState("");
  const [checksForm, setChecksForm] = useState(() => checksFormOf(schedule?.spec.drill));
  const stores = useStores().data?.stores.map((store) => store.name) ?? [];
  /** @type {(key: keyof Form, field?: string) => object} */
  const bind = (key, field = key) => ({
    name: `spec.${field}`,
    value: form[key],
    onChange: (/** @type {unknown} */ value) => setForm((current) => ({ ...current, [key]: value })),
  });
  /** @param {keyof Schema<"Retention">} rule */
  const retentionField = (rule) =>
    html`<${NumberField} label=${`Keep ${rule}`} min=${0} ...${bind(rule, `keep.${rule}`)} />`;

  const labelError = form.selection === "labels" && !parseInlinePairs(form.labels) && "Write each label as KEY=VALUE.";
  const fields = specOf(form);
  const checks = checksOf(checksForm);
  const drill = form.drill_days > 0 && { every_seconds: Math.round(form.drill_days * DAY_SECONDS), ...checks };
  const spec = { name: form.name, ...fields, ...(drill && { drill }) };
  const [initialSpec] = useState(spec);
  const mask = changedFields(initialSpec, spec);
  const isComplete = form.name && !labelError && (!drill || checks);
  const edit = mask.length ? { spec, update_mask: mask } : null;
  const request = schedule ? edit : { spec, tenant, create_only: true };
  const naming = schedule
    ? { kind: "schedule.edit", title: `Edit the schedule ${form.name}`, confirm: "Save" }
    : { kind: "schedule.create", title: "Create a backup schedule", confirm: "Create" };
  return html`<${ChangeDialog} ...${naming} method=${SET_SCHEDULE} request=${isComplete ? request : null} dryRun
    base=${schedule} plan=${schedulePlan} success=${`Saved the schedule ${form.name}`} onClose=${onClose}>
    ${
      !schedule &&
      html`<div class="form-row">
        <${TextField} label="Name" required ...${bind("name")} />
        <${TenantField} value=${tenant} onChange=${setTenant} placeholder="All tenants" />
      </div>`
    }
    <${Segmented} label="Back up" options=${SELECTIONS} ...${bind("selection")} />
    ${form.selection === "labels" && html`<${TextField} label="Labels" placeholder="env=prod" required error=${labelError} ...${bind("labels")} />`}
    ${form.selection === "vms" && html`<${TextField} label="VMs" placeholder="db1, web1" required ...${bind("vms")} />`}
    ${stores.length > 1 && html`<${SelectField} label="Store" options=${[{ value: "", label: "Choose a store" }, ...stores]} ...${bind("store")} />`}
    <${Segmented} label="Run" options=${TIMINGS} ...${bind("timing")} />
    <div class="form-row">
      ${
        form.timing === "every"
          ? html`<${NumberField} label="Interval" unit="hours" min=${0} step="any" required ...${bind("hours", "every_seconds")} />`
          : html`<${TextField} label="Times" required ...${bind("at")} />
              <${TextField} label="Weekdays" placeholder="Every day" ...${bind("weekdays")} />`
      }
      <${TextField} label="Time zone" placeholder="UTC" suggestions=${Intl.supportedValuesOf("timeZone")} ...${bind("time_zone")} />
    </div>
    <div class="form-row">${RETENTION_RULES.slice(0, 2).map(retentionField)}</div>
    <div class="form-row">${RETENTION_RULES.slice(2).map(retentionField)}</div>
    <${NumberField} label="Restore drill every" unit="days" min=${0} step="any" hint="0 for no drills." ...${bind("drill_days", "drill.every_seconds")} />
    ${drill && html`<${CheckFields} form=${checksForm} onChange=${setChecksForm} prefix="spec.drill." />`}
  <//>`;
}

/** @param {ScheduleDialogProps} props */
export function PauseDialog({ schedule, onClose }) {
  const { name, paused } = schedule.spec;
  const verb = paused ? "Resume" : "Pause";
  return html`<${ChangeDialog} kind="schedule.pause" title=${`${verb} the schedule ${name}`} confirm=${verb} dryRun
    method=${SET_SCHEDULE} request=${{ spec: { name, paused: !paused }, update_mask: ["paused"] }} base=${schedule} plan=${schedulePlan}
    success=${`${verb}d the schedule ${name}`} onClose=${onClose} />`;
}

/** @param {Schema<"PruneBackupScheduleReply">} reply */
function prunePlan({ backups }) {
  const pruned = backups.flatMap(({ backup, kept_by }) => (kept_by.length || !backup ? [] : [backup]));
  const items = [
    ...pruned.map((backup) => ({
      icon: "delete",
      tone: "danger",
      text: `Delete the backup of ${backup.name} from ${dateTime(backup.created_at_ms)}`,
    })),
    { icon: "ok", text: `Keep ${count(backups.length - pruned.length, "backup")}` },
  ];
  return html`<${PlanList} items=${items} />`;
}

/** @param {ScheduleDialogProps} props */
export function PruneDialog({ schedule, onClose }) {
  const { name } = schedule.spec;
  /** @param {Schema<"PruneBackupScheduleReply">} reply */
  const success = (reply) => `Pruned the backups of ${name}, which freed ${bytes(reply.freed_bytes)}`;
  return html`<${ChangeDialog} kind="schedule.prune" title=${`Prune the backups of ${name}`} confirm="Prune" danger dryRun
    method="BackupScheduleService/PruneBackupSchedule" request=${{ name }} plan=${prunePlan} success=${success}
    onClose=${onClose}>
    <p class="muted">Pruning deletes the backups that the schedule's retention does not keep. It also runs after each backup.</p>
  <//>`;
}

/** @param {ScheduleDialogProps} props */
export function DeleteDialog({ schedule, onClose }) {
  const { name } = schedule.spec;
  return html`<${ChangeDialog} kind="schedule.delete" title=${`Delete the schedule ${name}`} confirm="Delete" danger
    method="BackupScheduleService/DeleteBackupSchedule" request=${{ name }}
    summary=${`The schedule will no longer back up its ${count(schedule.vms.length, "VM")}. The existing backups remain, and are no longer pruned.`}
    success=${`Deleted the schedule ${name}`} onClose=${onClose} />`;
}
