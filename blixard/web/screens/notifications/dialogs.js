// The dialogs that create, change and delete a notification target.

import { useState } from "preact/hooks";
import { ChangeDialog, NumberField, Segmented, SelectField, TextArea, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { ParsedField } from "../vm/form-fields.js";
import { parseList } from "../vm/form-request.js";

/** @typedef {Schema<"NotificationTargetSpec">} Spec */
/** @typedef {{password: string, url: string, headers: Record<string, string>, routing_key: string}} Secrets */
/** @typedef {(field: keyof Spec) => {name: string, value: unknown, onChange: (value: unknown) => void}} Bind */
/** @typedef {{spec: Spec, bind: Bind, isNew: boolean, secrets: Secrets, onSecrets: (change: Partial<Secrets>) => void}} FieldsProps */

export const SET = "NotificationService/SetNotificationTarget";
export const DELETE = "NotificationService/DeleteNotificationTarget";

/** @type {Spec} */
const BLANK = {
  name: "",
  type: "mail",
  min_severity: "info",
  ca_certificate: "",
  smtp_host: "",
  smtp_port: 0,
  smtp_security: "starttls",
  username: "",
  sender: "",
  recipients: [],
};
const TYPES = [
  { value: "mail", label: "Mail" },
  { value: "webhook", label: "Webhook" },
];
const FORMATS = [
  { value: "json", label: "Blixard's JSON" },
  { value: "slack", label: "Slack" },
  { value: "discord", label: "Discord" },
  { value: "teams", label: "Microsoft Teams" },
  { value: "ntfy", label: "ntfy" },
  { value: "gotify", label: "Gotify" },
  { value: "pagerduty", label: "PagerDuty" },
];
const SEVERITIES = [
  { value: "info", label: "All events" },
  { value: "warning", label: "Warnings and critical events" },
  { value: "critical", label: "Only critical events" },
];
const ENCRYPTIONS = [
  { value: "starttls", label: "STARTTLS" },
  { value: "tls", label: "TLS" },
  { value: "none", label: "None" },
];

/**
 * Parses lines of the form "Name: value". Returns null if a line has another form.
 * @param {string} text
 */
function parseHeaders(text) {
  const lines = text.split("\n").filter((line) => line.trim());
  if (!lines.every((line) => line.includes(":"))) return null;
  const split = (/** @type {string} */ line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1)];
  return Object.fromEntries(lines.map((line) => split(line).map((part) => part.trim())));
}

/**
 * Returns the request with only the fields of the chosen type, or null while the form is incomplete.
 * @param {Spec} spec
 * @param {Secrets} secrets
 * @param {boolean} isNew
 */
function requestFor({ format = "json", ...spec }, { password, url, headers, routing_key }, isNew) {
  const { name, type, min_severity, ca_certificate } = spec;
  if (!name) return null;
  if (type === "mail") return spec.smtp_host && spec.sender && spec.recipients.length ? { spec, password } : null;
  if (isNew && !url) return null;
  const settings = { name, type, min_severity, ca_certificate, ...(format !== "json" && { format }) };
  return { spec: settings, url, headers, ...(format === "pagerduty" && { routing_key }) };
}

/** @param {FieldsProps} props */
function MailFields({ spec, bind, isNew, secrets, onSecrets }) {
  const port = bind("smtp_port");
  return html`
    <div class="form-row">
      <${TextField} label="Mail server" required ...${bind("smtp_host")} />
      <${SelectField} label="Encryption" options=${ENCRYPTIONS} ...${bind("smtp_security")} />
      <${NumberField} label="Port" placeholder="Default" name=${port.name} value=${spec.smtp_port || null}
        onChange=${(/** @type {number | null} */ value) => port.onChange(value ?? 0)} />
    </div>
    <div class="form-row">
      <${TextField} label="Username" ...${bind("username")} />
      <${TextField} label="Password" name="password" type="password" autocomplete="new-password"
        placeholder=${isNew ? "" : "Unchanged"} value=${secrets.password}
        onChange=${(/** @type {string} */ password) => onSecrets({ password })} />
    </div>
    <${TextField} label="Sender" required ...${bind("sender")} />
    <${ParsedField} label="Recipients" name="spec.recipients" required parse=${parseList} hint="Separate addresses with commas."
      initial=${spec.recipients.join(", ")} onChange=${bind("recipients").onChange} />
  `;
}

/** @param {FieldsProps} props */
function WebhookFields({ spec, bind, isNew, secrets, onSecrets }) {
  const initial = Object.entries(secrets.headers).map(([name, value]) => `${name}: ${value}`);
  const routingKey = html`<${TextField} label="Integration key" name="routing_key" type="password" required=${isNew}
    autocomplete="new-password" placeholder=${isNew ? "" : "Unchanged"} value=${secrets.routing_key}
    onChange=${(/** @type {string} */ key) => onSecrets({ routing_key: key.trim() })} />`;
  return html`
    <${SelectField} label="Format" options=${FORMATS} ...${bind("format")} value=${spec.format ?? "json"} />
    <${TextField} label="URL" name="url" required=${isNew} placeholder=${isNew ? "https://" : "Unchanged"}
      hint="Stored encrypted, and never shown again." value=${secrets.url}
      onChange=${(/** @type {string} */ url) => onSecrets({ url })} />
    ${spec.format === "pagerduty" && routingKey}
    <${ParsedField} label="Headers" name="headers" rows=${2} parse=${parseHeaders} initial=${initial.join("\n")}
      hint="One header per line. Entering a URL replaces the stored headers." invalid="Write each line as Name: value."
      onChange=${(/** @type {Record<string, string>} */ headers) => onSecrets({ headers })} />
  `;
}

/** @param {{old?: Spec, names?: string[], onClose: () => void}} props Without `old`, the dialog creates a target. */
export function TargetDialog({ old, names = [], onClose }) {
  const [spec, setSpec] = useState(old ?? BLANK);
  const [secrets, setSecrets] = useState(
    /** @type {Secrets} */ ({ password: "", url: "", headers: {}, routing_key: "" }),
  );
  /** @type {Bind} */
  const bind = (field) => ({
    name: `spec.${field}`,
    value: spec[field],
    onChange: (value) => setSpec((current) => ({ ...current, [field]: value })),
  });
  const onSecrets = (/** @type {Partial<Secrets>} */ change) => setSecrets((current) => ({ ...current, ...change }));
  const isTaken = names.includes(spec.name);
  const identity = html`<div class="form-row">
    <${TextField} label="Name" required error=${isTaken ? "A target has this name already." : ""} ...${bind("name")} />
    <${Segmented} label="Type" options=${TYPES} ...${bind("type")} />
  </div>`;
  return html`<${ChangeDialog} kind="notification.set" title=${old ? `Edit ${old.name}` : "Create a notification target"}
    confirm=${old ? "Save" : "Create"} dryRun method=${SET} request=${isTaken ? null : requestFor(spec, secrets, !old)}
    success=${`${old ? "Changed" : "Created"} the notification target ${spec.name}`} onClose=${onClose}>
    ${!old && identity}
    <${spec.type === "mail" ? MailFields : WebhookFields} ...${{ spec, bind, secrets, onSecrets }} isNew=${!old} />
    <${SelectField} label="Events" options=${SEVERITIES} ...${bind("min_severity")} />
    <${TextArea} label="CA certificate" mono rows="2" hint="In PEM format. If empty, the system's CAs are trusted."
      ...${bind("ca_certificate")} />
  <//>`;
}

/** @param {{name: string, onClose: () => void}} props */
export function DeleteDialog({ name, onClose }) {
  return html`<${ChangeDialog} kind="notification.delete" title=${`Delete ${name}`} confirm="Delete" danger dryRun
    summary="The target's secrets and pending events are deleted too." method=${DELETE} request=${{ name }}
    success=${`Deleted the notification target ${name}`} onClose=${onClose} />`;
}
