// Waits until a VM's host has applied a saved change, so that a success means that the change has happened.
import { call } from "../../api/client.js";
import { asApiError } from "../../api/errors.js";
import { capitalize } from "../../lib/format.js";

const WAIT_SECONDS = 20;

/**
 * Returns whether the settings that a call of ApplyVm changes need a restart. Earlier changes do not count.
 * @param {{reboot_required?: boolean, restart_fields?: string[], actions?: string[]}} reply
 */
export function needsRestart({ reboot_required = false, restart_fields = [], actions = [] }) {
  if (restart_fields.length === 0) return reboot_required;
  return restart_fields.some((field) => actions.includes(`update ${field}`));
}

/**
 * Returns the reply of ApplyVm, with a warning for each requested change that is still pending.
 * @param {{update_mask?: string[]}} request
 * @param {ReplyOf<"VmService/ApplyVm">} reply
 * @returns {Promise<{reply: ReplyOf<"VmService/ApplyVm">, hostError?: string}>} `hostError` is why the change failed.
 */
export async function awaitVmUpdate(request, reply) {
  let { vm } = reply;
  const requested = () =>
    (vm?.status.pending_changes ?? []).filter(({ fields }) => fields.some((f) => request.update_mask?.includes(f)));
  // A new VM has its own progress display.
  if (!vm || !reply.before) return { reply };
  if (requested().some(({ state }) => state === "applying")) {
    const name = vm.spec.name ?? "";
    try {
      ({ vm } = await call("VmService/WaitVm", { name, conditions: ["updated"], timeout_seconds: WAIT_SECONDS }));
    } catch (thrown) {
      // After any other error, such as a timeout, the change is still pending.
      const { reason, message } = asApiError(thrown);
      if (reason === "change_failed") return { reply, hostError: message };
    }
  }
  // Logins that wait count as failed, because the guest still accepts a withdrawn key or password.
  const failed = requested().find(
    ({ state, fields }) =>
      state === "failed" || (state === "waiting" && (fields.includes("ssh_keys") || fields.includes("password"))),
  );
  if (failed) return { reply, hostError: capitalize(failed.message) };
  const pending = requested()
    .filter(({ state }) => state !== "restart_required")
    .map(({ message }) => `${capitalize(message)}.`);
  return { reply: { ...reply, vm, warnings: [...reply.warnings, ...pending] } };
}
