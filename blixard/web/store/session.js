// The signed-in user. app/sign-in.js changes the session.
import { Observable, useSelected } from "../lib/observable.js";

/**
 * @typedef {object} Session
 * @property {"starting" | "signed-out" | "signed-in"} status
 * @property {Schema<"WhoAmIReply">} [identity] outlasts the session while the user's hidden screen has unsaved input
 * @property {{tone: Tone, title: string, message?: string}} [notice] why the user is signed out
 */

export const session = new Observable(/** @type {Session} */ ({ status: "starting" }));

/**
 * Returns a text that is equal for two sessions of the same user with the same access.
 * @param {Schema<"WhoAmIReply">} identity
 */
export const userKey = ({ kind, name, role, tenants }) => JSON.stringify([kind, name, role, tenants]);

/** Returns the reply of WhoAmI. Screens are only drawn for a signed-in user, so the reply exists. */
export function useIdentity() {
  return /** @type {Schema<"WhoAmIReply">} */ (useSelected(session, (state) => state.identity));
}

/**
 * Returns whether the node would let the user call a method. The page has no rules of its own, and the node still
 * authorizes each call. For one VM, ListAllowedActions is more exact.
 * @param {Method} method
 */
export function can(method) {
  return session.value.identity?.allowed.includes(method) ?? false;
}
