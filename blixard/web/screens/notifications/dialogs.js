// The dialogs that create, change and delete a notification target.

import { useState } from "preact/hooks";
import { targetBase } from "../../api/revisions.js";
import { ChangeDialog, NumberField, Segmented, SelectField, TextArea, TextField } from "../../components/index.js";
import { changedFields } from "../../lib/diff.js";
import { html } from "../../lib/html.js";
import { ParsedField } from "../vm/form-fields.js";
import { parseList } from "../vm/form-request.js";

/** @typedef {Schema<"NotificationTargetSpec">} Spec */
/** @typedef {{password: string, url: string, headers: Record<string, string>, routing_key: string}} Secrets */
/** @typedef {(field: keyof Spec) => {name: string, value: unknown, onChange: (value: unknown) => void}} Bind */
/** @typedef {{spec: Spec, bind: Bind, isNew: boolean, needsUrl: boolean, secrets: Secrets, onSecrets: (change: Partial<Secrets>) => void}} FieldsProps */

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
 * @param {boolean} needsUrl
 */
function requestFor({ format = "json", ...spec }, { password, url, headers, routing_key }, needsUrl) {
  const { name, type, min_severity, ca_certificate } = spec;
  if (!name) return null;
  if (type === "mail") return spec.smtp_host && spec.sender && spec.recipients.length ? { spec, password } : null;
  if (needsUrl && !url) return null;
  const settings = { name, type, min_severity, ca_certificate, format: format === "json" ? undefined : format };
  return { spec: settings, url, headers: url ? headers : {}, ...(format === "pagerduty" && { routing_key }) };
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
function WebhookFields({ spec, bind, isNew, needsUrl, secrets, onSecrets }) {
  const initial = Object.entries(secrets.headers).map(([name, value]) => `${name}: ${value}`);
  const routingKey = html`<${TextField} label="Integration key" name="routing_key" type="password" required=${isNew}
    autocomplete="new-password" placeholder=${isNew ? "" : "Unchanged"} value=${secrets.routing_key}
    onChange=${(/** @type {string} */ key) => onSecrets({ routing_key: key.trim() })} />`;
  return html`
    <${SelectField} label="Format" options=${FORMATS} ...${bind("format")} value=${spec.format ?? "json"} />
    <${TextField} label="URL" name="url" required=${needsUrl} placeholder=${needsUrl ? "https://" : "Unchanged"}
      hint=${needsUrl && !isNew ? "To change the headers, enter the URL again." : "Stored encrypted, and never shown again."} value=${secrets.url}
      onChange=${(/** @type {string} */ url) => onSecrets({ url })} />
    ${spec.format === "pagerduty" && routingKey}
    <${ParsedField} label="Headers" name="headers" rows=${2} parse=${parseHeaders} initial=${initial.join("\n")}
      hint="One header per line. Stored values are never shown. With a new URL, enter them again." invalid="Write each line as Name: value."
      onChange=${(/** @type {Record<string, string>} */ headers) => onSecrets({ headers })} />
  `;
}

/** @param {{target?: Schema<"NotificationTarget">, onClose: () => void}} props Without `target`, creates a target. */
export function TargetDialog({ target, onClose }) {
  const old = target?.spec;
  const [spec, setSpec] = useState(old ?? BLANK);
  // A URL replaces the stored headers. The API refuses a header without a value, so none is dropped unnoticed.
  const headers = Object.fromEntries(target?.header_names.map((name) => [name, ""]) ?? []);
  const [secrets, setSecrets] = useState(/** @type {Secrets} */ ({ password: "", url: "", headers, routing_key: "" }));
  const needsUrl = !old || changedFields(headers, secrets.headers).length > 0;
  const request = requestFor(spec, secrets, needsUrl);
  /** @type {Bind} */
  const bind = (field) => ({
    name: `spec.${field}`,
    value: spec[field],
    onChange: (value) => setSpec((current) => ({ ...current, [field]: value })),
  });
  const onSecrets = (/** @type {Partial<Secrets>} */ change) => setSecrets((current) => ({ ...current, ...change }));
  const identity = html`<div class="form-row">
    <${TextField} label="Name" required ...${bind("name")} />
    <${Segmented} label="Type" options=${TYPES} ...${bind("type")} />
  </div>`;
  return html`<${ChangeDialog} kind="notification.set" title=${old ? `Edit ${old.name}` : "Create a notification target"}
    confirm=${old ? "Save" : "Create"} dryRun method=${SET} request=${request && { ...request, create_only: !old }}
    base=${target && targetBase(target)}
    success=${`${old ? "Changed" : "Created"} the notification target ${spec.name}`} onClose=${onClose}>
    ${!old && identity}
    <${spec.type === "mail" ? MailFields : WebhookFields} ...${{ spec, bind, needsUrl, secrets, onSecrets }} isNew=${!old} />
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
