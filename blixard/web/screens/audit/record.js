// The parts of an audit record that several screens show.
import { Badge } from "../../components/index.js";
import { words } from "../../lib/format.js";
import { html } from "../../lib/html.js";

/** @typedef {Schema<"AuditEvent">} AuditEvent */

/** @type {Record<string, string>} */
const SESSION_ACTIONS = { create_session: "SignIn", redeem_sign_in_link: "SignIn", end_session: "SignOut" };

/**
 * Returns what happened, because one method such as ApplyVm can create, change or delete.
 * @param {AuditEvent} event
 */
export function actionsOf({ method, actions }) {
  const name = method.split("/").at(-1) ?? "";
  return name.startsWith("Apply") && actions.length ? actions : [SESSION_ACTIONS[name] ?? name];
}

/** @param {AuditEvent} event */
export function resultBadge({ code, count, fields }) {
  const tone = code === "ok" ? "ok" : code === "attempted" ? "neutral" : "danger";
  return html`<${Badge} tone=${tone}>${code === "ok" ? "OK" : words(code)}${fields.includes("dry run") ? " (dry run)" : ""}${count > 1 ? ` × ${count}` : ""}<//>`;
}

/** @param {AuditEvent} event */
export function changedFields({ fields, changes }) {
  const described = changes.map((change) => `${change.field}: ${change.old || "none"} → ${change.new || "none"}`);
  const others = fields.filter((field) => !changes.some((change) => change.field === field.split("=")[0]));
  return [...described, ...others].join(", ");
}
