// Equivalents of the calls for notification targets.

import { command, isEmpty, nonEmpty, task } from "./values.js";
import { Expression } from "./yaml.js";

/** @typedef {import("./values.js").Mapping} Mapping */

/**
 * Secrets are never displayed: the task reads variables, and the command reads files.
 * @type {Mapping}
 */
function setTarget({ spec, password, url, headers, routing_key }) {
  const { name, type, ca_certificate, sender, recipients, ...settings } = spec;
  const hasHeaders = !isEmpty(headers);
  const options = nonEmpty({
    ...spec,
    password: password && new Expression("smtp_password"),
    url: url && new Expression("webhook_url"),
    headers: hasHeaders && new Expression("webhook_headers"),
    routing_key: routing_key && new Expression("routing_key"),
  });
  const flags = nonEmpty({
    ...settings,
    from: sender,
    to: recipients,
    password_file: password && "smtp-password",
    url_file: url && "webhook-url",
    headers_file: hasHeaders && "webhook-headers",
    routing_key_file: routing_key && "routing-key",
    server_ca_file: ca_certificate && "-",
  });
  return {
    task: task("Set the notification target", name, "notification_target", options),
    commands: [{ ...command(`notification set-${type}`, [name], flags), stdin: ca_certificate || undefined }],
  };
}

/** @type {Record<string, Mapping>} */
export const NOTIFICATION_MAPPINGS = {
  "NotificationService/SetNotificationTarget": setTarget,

  "NotificationService/DeleteNotificationTarget": ({ name }) => ({
    task: task("Delete the notification target", name, "notification_target", { name, state: "absent" }),
    commands: [command("notification delete", [name])],
  }),
};
