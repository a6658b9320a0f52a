import { useState } from "preact/hooks";
import { ChangeDialog, Checkbox, NumberField } from "../../components/index.js";
import { html } from "../../lib/html.js";

/** @typedef {{vm: Schema<"VmSummary">, onClose: () => void}} VmDialogProps */

/**
 * The power methods have no dry run, but ApplyVm plans the same change.
 * @param {string} name
 * @param {Schema<"DesiredState">} state
 */
export function previewState(name, state, force = false) {
  return { method: "VmService/ApplyVm", request: { spec: { name }, state, force } };
}

/** The choice between a shutdown and a power-off, and the fields of the request for that choice. */
function useShutdown() {
  const [force, setForce] = useState(false);
  const [seconds, setSeconds] = useState(/** @type {number | null} */ (null));
  const fields = html`
    <${Checkbox}
      label="Power off immediately"
      name="force"
      value=${force}
      onChange=${setForce}
      hint="Skips the guest's shutdown. Data that the guest has not written to disk is lost."
    />
    <${NumberField}
      label="Power off after"
      name="timeout_seconds"
      unit="seconds"
      min="1"
      placeholder="Never"
      hint="Without a time, a guest that does not shut down keeps running."
      disabled=${force}
      value=${seconds}
      onChange=${setSeconds}
    />
  `;
  return { fields, force, options: { force, timeout_seconds: force ? 0 : (seconds ?? 0) } };
}

/** @param {VmDialogProps} props */
export function StartDialog({ vm: { name, uuid, node }, onClose }) {
  return html`
    <${ChangeDialog}
      kind="vm.start"
      uuid=${uuid}
      title="Start ${name}"
      confirm="Start"
      method="VmService/StartVm"
      request=${{ name }}
      dryRun=${previewState(name, "started")}
      summary="The guest boots on ${node}."
      success="Starting ${name}"
      onClose=${onClose}
    />
  `;
}

/** @param {VmDialogProps} props */
export function StopDialog({ vm: { name, uuid }, onClose }) {
  const { fields, force, options } = useShutdown();
  return html`
    <${ChangeDialog}
      kind="vm.stop"
      uuid=${uuid}
      title="Stop ${name}"
      confirm=${force ? "Power off" : "Stop"}
      danger=${force}
      method="VmService/StopVm"
      request=${{ name, ...options }}
      dryRun=${previewState(name, "stopped", force)}
      success="Stopping ${name}"
      onClose=${onClose}
    >
      ${fields}
    <//>
  `;
}

/** @param {VmDialogProps} props */
export function RestartDialog({ vm: { name, uuid }, onClose }) {
  const { fields, force, options } = useShutdown();
  return html`
    <${ChangeDialog}
      kind="vm.restart"
      uuid=${uuid}
      title="Restart ${name}"
      confirm="Restart"
      danger=${force}
      method="VmService/RestartVm"
      request=${{ name, ...options }}
      dryRun=${previewState(name, "restarted", force)}
      success="Restarting ${name}"
      onClose=${onClose}
    >
      ${fields}
    <//>
  `;
}

/** @param {VmDialogProps} props */
export function PauseDialog({ vm: { name, uuid }, onClose }) {
  return html`
    <${ChangeDialog}
      kind="vm.pause"
      uuid=${uuid}
      title="Pause ${name}"
      confirm="Pause"
      method="VmService/PauseVm"
      request=${{ name }}
      dryRun=${previewState(name, "paused")}
      summary="The guest stops running and keeps its memory until you resume it."
      success="Pausing ${name}"
      onClose=${onClose}
    />
  `;
}

/** @param {VmDialogProps} props */
export function ResumeDialog({ vm: { name, uuid }, onClose }) {
  return html`
    <${ChangeDialog}
      kind="vm.resume"
      uuid=${uuid}
      title="Resume ${name}"
      confirm="Resume"
      method="VmService/ResumeVm"
      request=${{ name }}
      dryRun=${previewState(name, "started")}
      summary="The guest continues where it was paused."
      success="Resuming ${name}"
      onClose=${onClose}
    />
  `;
}
