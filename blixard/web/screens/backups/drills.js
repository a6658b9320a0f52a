// Restore drills: the dialog that starts a drill, the fields for its checks, and its result.
import { useState } from "preact/hooks";
import { ChangeDialog, NumberField, TextField } from "../../components/index.js";
import { dateTime, duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { joinWords, splitWords } from "../../lib/words.js";

/** @typedef {ReturnType<typeof checksFormOf>} ChecksForm */

const DEFAULT_TIMEOUT_SECONDS = 300;

/** @param {Schema<"DrillSchedule"> | null} [drill] */
export function checksFormOf(drill) {
  return {
    console_text: drill?.console_text ?? "",
    command: joinWords(drill?.command ?? []),
    timeout_seconds: drill?.timeout_seconds ?? 0,
  };
}

/**
 * Returns the fields of the request, or null if the command has an unclosed quote.
 * @param {ChecksForm} form
 */
export function checksOf({ console_text, command, timeout_seconds }) {
  const words = splitWords(command);
  return words && { console_text, command: words, timeout_seconds: timeout_seconds || 0 };
}

/** @param {{form: ChecksForm, onChange: (form: ChecksForm) => void, prefix?: string}} props */
export function CheckFields({ form, onChange, prefix = "" }) {
  /** @param {keyof ChecksForm} key */
  const bind = (key) => ({
    name: prefix + key,
    value: form[key],
    onChange: (/** @type {unknown} */ value) => onChange({ ...form, [key]: value }),
  });
  return html`
    <${TextField} label="Console text" placeholder="login:" hint="Without a text, the drill waits for the guest agent." ...${bind("console_text")} />
    <${TextField} label="Command" hint="Runs in the guest after the boot, and must exit with code 0."
      error=${!checksOf(form) && "Close the quote."} ...${bind("command")} />
    <${NumberField} label="Timeout" unit="seconds" min=${0} hint=${`0 means ${DEFAULT_TIMEOUT_SECONDS}.`} ...${bind("timeout_seconds")} />
  `;
}

/** @param {{backup: import("../vm/backup-dialogs.js").BackupChoice, onClose: () => void}} props */
export function DrillDialog({ backup: { id, name, store, created_at_ms }, onClose }) {
  const [form, setForm] = useState(checksFormOf);
  const checks = checksOf(form);
  /** @param {Schema<"OperationReply">} reply */
  const plan = ({ operation }) => html`<p>The temporary VM will run on ${operation?.source}.</p>`;
  return html`
    <${ChangeDialog}
      kind="backup.drill"
      title=${id ? `Drill the backup of ${name} from ${dateTime(created_at_ms)}` : `Drill a backup of ${name}`}
      confirm="Start the drill"
      method="VmService/DrillVmBackup"
      request=${checks && { name, backup: id, store, ...checks }}
      dryRun
      plan=${plan}
      summary="The backup boots in a temporary VM whose network reaches nothing. ${name} is not affected."
      success="Started the drill of ${name}"
      onClose=${onClose}
    >
      <${CheckFields} form=${form} onChange=${setForm} />
    <//>
  `;
}

/** @param {{result?: Schema<"DrillResult"> | null}} props */
export function DrillResult({ result }) {
  if (!result) return html`<span class="muted">None</span>`;
  const { passed, message, restore_ms } = result;
  if (!passed) return html`<span class="text-danger">Failed</span><div class="muted small vm-text">${message}</div>`;
  return html`Passed<div class="muted small">Restored in ${duration(restore_ms / 1000)}</div>`;
}
