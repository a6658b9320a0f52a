import { useCall } from "../../api/hooks.js";
import { Button, ChangeDialog, openDialog } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { can } from "../../store/session.js";

const SET_PAUSE = "ClusterService/SetRestorePause";

/** @param {{onClose: () => void}} props */
function ResumeDialog({ onClose }) {
  return html`<${ChangeDialog} kind="recovery.resume" title="Resume backups and cleanup" confirm="Resume"
    method=${SET_PAUSE} request=${{ resume: true }} success="Resumed backups and cleanup" onClose=${onClose}
    summary="Check the data of the VMs first. Overdue backups start at once, and the retention rules then delete older backups." />`;
}

/** Ends the pause after a state restore. A rehearsal cannot be resumed, and gets no button. */
export function ResumeButton() {
  const pause = useCall("ClusterService/GetRestorePause", can(SET_PAUSE) ? {} : null).data?.pause;
  if (!pause || pause.rehearsal) return null;
  return html`<${Button} small onClick=${() => openDialog(ResumeDialog, {})}>Resume<//>`;
}
