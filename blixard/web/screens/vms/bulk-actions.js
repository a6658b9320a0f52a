// The actions on several selected VMs.
import { useState } from "preact/hooks";
import {
  BulkChangeDialog,
  Button,
  Checkbox,
  IconButton,
  Menu,
  openDialog,
  SelectField,
  STEP_NAMES,
  TextField,
} from "../../components/index.js";
import { compareNames, count, number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes, useVms } from "../../store/cluster.js";
import { can } from "../../store/session.js";
import { useDeletionSummary } from "./retention.js";

/** @typedef {{vms: Schema<"VmSummary">[], onDone: () => void, onClose: () => void}} Props */

/** Each VM takes a dry run and a call from the browser. A playbook suits larger changes better. */
const MAX_SELECTED = 500;

/**
 * Power methods have no dry run of their own. ApplyVm plans the same transition.
 * @param {Props["vms"]} vms
 * @param {Method} method
 * @param {Schema<"DesiredState">} state
 * @param {{force?: boolean}} [options]
 */
function powerItems(vms, method, state, options = {}) {
  return vms.map(({ name, uuid }) => ({
    name,
    uuid,
    method,
    request: { name, ...options },
    dryRun: { method: "VmService/ApplyVm", request: { spec: { name }, state, ...options } },
  }));
}

/** @param {Props} props */
function StartDialog({ vms, ...props }) {
  return html`
    <${BulkChangeDialog}
      kind="vms.start"
      title=${`Start ${count(vms.length, "VM")}`}
      confirm="Start"
      doneText="Starting"
      items=${powerItems(vms, "VmService/StartVm", "started")}
      ...${props}
    />
  `;
}

/** @param {{value: boolean, onChange: (value: boolean) => void}} props */
function ForceField(props) {
  const hint = "Cuts the power instead of asking the guests to shut down. Unsaved data is lost.";
  return html`<${Checkbox} label="Force" name="force" hint=${hint} ...${props} />`;
}

/** @param {Props} props */
function StopDialog({ vms, ...props }) {
  const [force, setForce] = useState(false);
  return html`
    <${BulkChangeDialog}
      kind="vms.stop"
      title=${`Stop ${count(vms.length, "VM")}`}
      confirm="Stop"
      doneText="Stopping"
      danger=${force}
      items=${powerItems(vms, "VmService/StopVm", "stopped", { force })}
      ...${props}
    >
      <${ForceField} value=${force} onChange=${setForce} />
    <//>
  `;
}

/** @param {Props} props */
function RestartDialog({ vms, ...props }) {
  const [force, setForce] = useState(false);
  return html`
    <${BulkChangeDialog}
      kind="vms.restart"
      title=${`Restart ${count(vms.length, "VM")}`}
      confirm="Restart"
      doneText="Restarting"
      danger=${force}
      items=${powerItems(vms, "VmService/RestartVm", "restarted", { force })}
      ...${props}
    >
      <${ForceField} value=${force} onChange=${setForce} />
    <//>
  `;
}

/** @param {Props} props */
function MigrateDialog({ vms, ...props }) {
  const [target, setTarget] = useState("");
  const options = [{ value: "", label: "Best host for each VM" }, ...[...useNodes().keys()].sort(compareNames)];
  const items = vms.map(({ name, uuid }) => ({
    name,
    uuid,
    method: "VmService/MigrateVm",
    request: { vm_name: name, target_node_id: target },
    dryRun: true,
  }));
  /** @param {{operation: Schema<"Operation">}} reply */
  const describe = ({ operation }) => `${STEP_NAMES[operation.way]}, ${operation.source} → ${operation.target}`;
  return html`
    <${BulkChangeDialog}
      kind="vms.migrate"
      title=${`Migrate ${count(vms.length, "VM")}`}
      confirm="Migrate"
      doneText="Migration started"
      summary=${vms.length > 1 && html`<span class="muted small">Each VM is planned separately, so a target may fill up before the last VM.</span>`}
      items=${items}
      describe=${describe}
      ...${props}
    >
      <${SelectField} label="Target host" name="target_node_id" options=${options} value=${target} onChange=${setTarget} />
    <//>
  `;
}

/** @param {Props} props */
function LabelDialog({ vms, ...props }) {
  const [key, setKey] = useState("");
  const [value, setValue] = useState("");
  const [remove, setRemove] = useState(false);
  // The call replaces all labels of a VM, so it must start from the newest labels.
  const current = useVms();
  const items = vms.map((selected) => {
    const { name, labels: before, revision } = current.get(selected.name) ?? selected;
    const { [key.trim()]: _, ...others } = before;
    const labels = remove ? others : { ...before, [key.trim()]: value };
    return {
      name,
      uuid: selected.uuid,
      method: "VmService/ApplyVm",
      request: { spec: { name, labels }, update_mask: ["labels"], state: "present" },
      context: { before: { labels: before } },
      base: { spec: { labels: before }, revision },
      dryRun: true,
    };
  });
  const suggestions = [...new Set(vms.flatMap((vm) => Object.keys(vm.labels)))].sort();
  return html`
    <${BulkChangeDialog}
      kind="vms.label"
      title=${`Label ${count(vms.length, "VM")}`}
      confirm="Update"
      doneText="Updated"
      items=${key.trim() ? items : null}
      ...${props}
    >
      <div class="form-row">
        <${TextField} label="Key" name="key" suggestions=${suggestions} value=${key} onChange=${setKey} />
        <${TextField} label="Value" name="value" disabled=${remove} value=${value} onChange=${setValue} />
      </div>
      <${Checkbox} label="Remove the label" name="remove" value=${remove} onChange=${setRemove} />
    <//>
  `;
}

/** @param {Props} props */
function DeleteDialog({ vms, ...props }) {
  const [force, setForce] = useState(false);
  const items = vms.map(({ name, uuid }) => ({
    name,
    uuid,
    method: "VmService/ApplyVm",
    request: { spec: { name }, state: "absent", force },
    dryRun: true,
  }));
  return html`
    <${BulkChangeDialog}
      kind="vms.delete"
      title=${`Delete ${count(vms.length, "VM")}`}
      confirm="Delete"
      doneText="Deleting"
      danger
      typeToConfirm="delete"
      summary=${useDeletionSummary()}
      items=${items}
      ...${props}
    >
      <${ForceField} value=${force} onChange=${setForce} />
    <//>
  `;
}

/** @type {{label: string, icon: string, needs: Method, dialog: (props: Props) => unknown, danger?: boolean}[]} */
const ACTIONS = [
  { label: "Start", icon: "start", needs: "VmService/StartVm", dialog: StartDialog },
  { label: "Stop", icon: "stop", needs: "VmService/StopVm", dialog: StopDialog },
  { label: "Restart", icon: "restart", needs: "VmService/RestartVm", dialog: RestartDialog },
  { label: "Migrate", icon: "migrate", needs: "VmService/MigrateVm", dialog: MigrateDialog },
  { label: "Label", icon: "label", needs: "VmService/ApplyVm", dialog: LabelDialog },
  { label: "Delete", icon: "delete", needs: "VmService/DeleteVm", dialog: DeleteDialog, danger: true },
];

export function hasBulkActions() {
  return ACTIONS.some(({ needs }) => can(needs));
}

/** @param {{selection: import("./selection.js").Selection}} props */
export function BulkActions({ selection: { vms, clear } }) {
  const disabled = vms.length > MAX_SELECTED;
  const items = ACTIONS.map(({ dialog, ...action }) => ({
    ...action,
    disabled: disabled && "Too many VMs",
    onSelect: () => openDialog(dialog, { vms, onDone: clear }),
  }));
  const buttons = items.map(
    ({ label, icon, needs, onSelect }) =>
      html`<${Button} icon=${icon} needs=${needs} disabled=${disabled} onClick=${onSelect}>${label}<//>`,
  );
  return html`
    <div class="toolbar vm-list-bar selecting" role="group" aria-label="Actions for the selected VMs">
      <span class="grow" role="status">
        <strong>${number(vms.length)} selected</strong>
        ${disabled && ` Select at most ${MAX_SELECTED} VMs, or use a playbook.`}
      </span>
      <div class="row wide-only">${buttons}</div>
      <div class="narrow-only"><${Menu} label="Actions" items=${items} /></div>
      <${IconButton} icon="close" label="Clear the selection" onClick=${clear} />
    </div>
  `;
}
