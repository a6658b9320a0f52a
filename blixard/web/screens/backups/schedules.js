// Backup schedules, and the latest result for each of their VMs.
import { useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Facts,
  Loaded,
  Menu,
  openDialog,
  State,
  Table,
  Time,
  VmLink,
} from "../../components/index.js";
import { capitalize, count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { UnscheduledVms } from "./coverage.js";
import { DeleteDialog, PauseDialog, PruneDialog, ScheduleDialog, SET_SCHEDULE } from "./schedule-dialogs.js";
import { describeRetention, describeSelection, describeTimes } from "./schedule-text.js";

const FIRST_ROWS = 20;
const MORE_ROWS = 100;

/** @param {Schema<"ScheduledVm">} vm */
function needsAttention(vm) {
  return vm.overdue || vm.drill_problem !== "" || vm.state === "failed" || vm.state === "missing";
}

/** @type {Column<Schema<"ScheduledVm">>[]} */
const COLUMNS = [
  { id: "name", label: "VM", cell: (vm) => (vm.state === "missing" ? vm.name : html`<${VmLink} name=${vm.name} />`) },
  {
    id: "state",
    label: "State",
    cell: (vm) => html`<${State} value=${vm.overdue && vm.state !== "failed" ? "overdue" : vm.state} />
      ${vm.message && html`<div class="small muted">${vm.message}</div>`}
      ${vm.drill_problem && html`<div class="small text-danger">Drill overdue: ${vm.drill_problem}</div>`}`,
  },
  {
    id: "last",
    label: "Last backup",
    cell: (vm) =>
      vm.backup_at_ms ? html`<${Time} ms=${vm.backup_at_ms} />` : html`<span class="muted">None yet</span>`,
  },
  {
    id: "due",
    label: "Next attempt",
    wide: true,
    cell: (vm) => html`<${Time} ms=${vm.retry_at_ms || vm.due_at_ms} />`,
  },
];

/** @type {Column<Schema<"ScheduledVm">>} */
const DRILL_COLUMN = {
  id: "drill",
  label: "Last drill",
  wide: true,
  cell: (vm) => html`<${Time} ms=${vm.drill_at_ms} />`,
};

/** @param {{refresh: unknown}} props */
export function Schedules({ refresh }) {
  const changes = useChanges("schedules");
  const result = useCall(
    "BackupScheduleService/ListBackupSchedules",
    {},
    { every: 30_000, refresh: `${changes} ${refresh}` },
  );
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET_SCHEDULE} onClick=${() => openDialog(ScheduleDialog, {})}>
    Create schedule
  <//>`;
  /** @param {Schema<"ListBackupSchedulesReply">} reply */
  const body = ({ schedules }) =>
    schedules.length
      ? html`<div class="row spread"><span class="muted">${count(schedules.length, "schedule")}</span>${create}</div>
          ${schedules.map((schedule) => html`<${Schedule} key=${schedule.spec.name} schedule=${schedule} />`)}`
      : html`<${Card}>
          <${Empty} icon="clock" title="No schedules" action=${create}>
            A schedule backs up VMs at fixed times, and deletes the backups that you no longer need.
          <//>
        <//>`;
  return html`<${UnscheduledVms} /><${Loaded} result=${result}>${body}<//>`;
}

/** @param {{schedule: Schema<"BackupSchedule">}} props */
function Schedule({ schedule }) {
  const { spec, vms } = schedule;
  const troubled = vms.filter(needsAttention);
  const [limit, setLimit] = useState(FIRST_ROWS);
  const rows = [...troubled, ...vms.filter((vm) => !needsAttention(vm))].slice(0, Math.max(limit, troubled.length));
  /** @param {(props: {schedule: Schema<"BackupSchedule">, onClose: () => void}) => Children} dialog */
  const open = (dialog) => () => openDialog(dialog, { schedule });
  const items = [
    { label: "Edit", icon: "edit", needs: SET_SCHEDULE, onSelect: open(ScheduleDialog) },
    {
      label: spec.paused ? "Resume" : "Pause",
      icon: spec.paused ? "start" : "pause",
      needs: SET_SCHEDULE,
      onSelect: open(PauseDialog),
    },
    {
      label: "Prune backups",
      icon: "filter",
      needs: "BackupScheduleService/PruneBackupSchedule",
      onSelect: open(PruneDialog),
    },
    {
      label: "Delete",
      icon: "delete",
      needs: "BackupScheduleService/DeleteBackupSchedule",
      danger: true,
      onSelect: open(DeleteDialog),
    },
  ];
  const actions = html`
    ${spec.paused && html`<${Badge} tone="warn">Paused<//>`}
    ${troubled.length > 0 && html`<${Badge} tone="danger">${count(troubled.length, "problem")}<//>`}
    <${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${items} />`;
  const facts = [
    ["Backs up", describeSelection(spec)],
    ["When", describeTimes(spec)],
    ["Keeps", capitalize(describeRetention(spec))],
    schedule.next_at_ms > 0 && ["Next run", html`<${Time} ms=${schedule.next_at_ms} />`],
    spec.store && ["Store", spec.store],
    ["Tenant", schedule.tenant || "All tenants"],
    ["Runs as", schedule.author],
  ];
  return html`<${Card} title=${spec.name} actions=${actions}>
    <div class="grid two">
      <${Facts} items=${facts} />
      <div class="plan-table">
        <${Table} label=${`VMs of ${spec.name}`} columns=${spec.drill ? [...COLUMNS, DRILL_COLUMN] : COLUMNS} rows=${rows} empty="The schedule selects no VM." />
        ${rows.length < vms.length && html`<${Button} small kind="quiet" onClick=${() => setLimit(rows.length + MORE_ROWS)}>Show more of the ${count(vms.length, "VM")}<//>`}
      </div>
    </div>
  <//>`;
}
