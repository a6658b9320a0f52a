import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import {
  Button,
  Card,
  dataPathFact,
  ErrorState,
  errorText,
  Facts,
  HostLink,
  Loading,
  MessageLines,
  Notice,
  openDialog,
  Page,
  PlanList,
  Progress,
  STEP_NAMES,
  State,
  Table,
  VmLink,
} from "../../components/index.js";
import { bytes, dateTime, duration, words } from "../../lib/format.js";
import { classes, html } from "../../lib/html.js";
import { useChanges, useOperations } from "../../store/cluster.js";
import { DrillResult } from "../backups/drills.js";
import { elapsedText, isRunning, progressOf, scopeOf, stateOf, titleOf, transferText } from "./describe.js";
import { ResolveDialog } from "./dialogs.js";
import { CancelButton } from "./operation-table.js";

/** @typedef {Schema<"Operation">} Operation */

const CRUMBS = [{ label: "Operations", href: href("operations") }];
const PHASES = ["preparing", "transferring", "switching", "completing"];

/** @param {{operation: Operation}} props */
function Running({ operation }) {
  const current = PHASES.indexOf(operation.state);
  const phases = PHASES.map(
    (phase, index) => html`
      <li class=${classes(index < current && "passed")} aria-current=${index === current ? "step" : undefined}>${words(phase)}</li>
    `,
  );
  return html`
    <${Card} title="Progress" subtitle=${transferText(operation)}>
      <div class="stack">
        ${operation.kind === "migrate_vm" && html`<ol class="phases plain-list" aria-label="Phases">${phases}</ol>`}
        <${Progress} label="Progress" ...${progressOf(operation)} />
      </div>
    <//>
  `;
}

/** @param {{operation: Operation}} props */
function Message({ operation }) {
  const { message, state, waits_for, source } = operation;
  if (!message) return null;
  const waiting = isRunning(operation) && waits_for;
  const resolve =
    waiting === source &&
    html`
      <${Button} small needs="OperationService/ResolveOperation" onClick=${() => openDialog(ResolveDialog, { operation })}>
        Finish without ${source}
      <//>
    `;
  const tone = state === "failed" ? "danger" : waiting ? "warn" : "neutral";
  return html`<${Notice} tone=${tone} title=${waiting && `Waiting for ${waiting}`} actions=${resolve}>${errorText(operation)}<//>`;
}

/** @param {{operation: Operation}} props */
function Details({ operation }) {
  const { progress, notes, part_of } = operation;
  const migration = operation.kind === "migrate_vm";
  const ended = !isRunning(operation);
  const items = [
    migration && ["VM", html`<${VmLink} name=${operation.name} />`],
    migration && ["Method", STEP_NAMES[operation.way]],
    migration && ["From", html`<${HostLink} name=${operation.source} />`],
    migration && ["To", html`<${HostLink} name=${operation.target} />`],
    migration && dataPathFact(operation),
    !migration && operation.source && ["Host", html`<${HostLink} name=${operation.source} />`],
    operation.backup && ["Backup", html`<span class="mono">${operation.backup}</span> in the store ${operation.store}`],
    operation.schedule && ["Schedule", operation.schedule],
    operation.drill && ["Drill", html`<${DrillResult} result=${operation.drill} />`],
    part_of && ["Part of", html`<a class="mono" href=${href("operations", part_of)}>${part_of}</a>`],
    ["Started", dateTime(operation.created_at_ms)],
    ["Started by", operation.principal],
    ended && ["Duration", elapsedText(operation)],
    ended && progress.bytes_done > 0 && ["Data copied", bytes(progress.bytes_done)],
    progress.downtime_ms > 0 && [migration ? "Downtime" : "Longest downtime", duration(progress.downtime_ms / 1000)],
    notes.length > 0 && [
      "Notes",
      html`<${PlanList} items=${notes.map((text) => ({ icon: "info", text: errorText({ message: text }) }))} />`,
    ],
    ["ID", html`<span class="mono">${operation.id}</span>`],
  ];
  return html`<${Card} title="Details"><${Facts} items=${items} /><//>`;
}

/** @param {{operation: Operation}} props */
function Steps({ operation }) {
  const operations = useOperations();
  /** @param {Schema<"OperationStep">} step */
  const detail = (step) => {
    const migration = operations.get(step.operation);
    if (migration && isRunning(migration)) return html`<${Progress} label=${step.name} ...${progressOf(migration)} />`;
    return html`<span class="muted"><${MessageLines} text=${step.reason} /></span>`;
  };
  /** @param {Schema<"OperationStep">} step */
  const stepState = ({ state }) => {
    if (state === "waiting" && !isRunning(operation)) return "cancelled";
    return state === "running" ? "in_progress" : state;
  };
  /** @type {Column<Schema<"OperationStep">>[]} */
  const columns = [
    { id: "name", label: "VM", cell: (step) => html`<${VmLink} name=${step.name} />` },
    {
      id: "state",
      label: "State",
      cell: (step) => html`<${State} value=${stepState(step)} />`,
    },
    {
      id: "way",
      label: "Action",
      cell: (step) =>
        step.operation
          ? html`<a href=${href("operations", step.operation)}>${STEP_NAMES[step.way]}</a>`
          : STEP_NAMES[step.way],
    },
    { id: "target", label: "To", wide: true, cell: (step) => html`<${HostLink} name=${step.target} />` },
    { id: "detail", label: "Details", wide: true, width: "35%", cell: detail },
  ];
  return html`
    <${Card} title="Steps" subtitle=${`${scopeOf(operation)} done`} flush>
      <${Table} label="Steps" columns=${columns} rows=${operation.steps} />
    <//>
  `;
}

/** @param {import("../../app/routes.js").ScreenProps} props */
export default function OperationPage({ params: { id = "" } }) {
  // An operation that has just started may not have arrived through Watch yet, and a backup never does.
  const watched = useOperations().get(id);
  const refresh = useChanges("backup_operations");
  const fetched = useCall("OperationService/GetOperation", watched ? null : { id }, { refresh });
  const operation = watched ?? fetched.data?.operation;
  if (!operation) {
    const content = fetched.error
      ? html`<${ErrorState} error=${fetched.error} onRetry=${fetched.reload} />`
      : html`<${Loading} />`;
    return html`<${Page} title="Operation" crumbs=${CRUMBS}><${Card}>${content}<//><//>`;
  }
  return html`
    <${Page}
      title=${titleOf(operation)}
      crumbs=${CRUMBS}
      badge=${html`<${State} value=${stateOf(operation)} />`}
      actions=${html`<${CancelButton} operation=${operation} />`}
    >
      <${Message} operation=${operation} />
      ${isRunning(operation) && html`<${Running} operation=${operation} />`}
      ${operation.steps.length > 0 && html`<${Steps} operation=${operation} />`}
      <${Details} operation=${operation} />
    <//>
  `;
}
