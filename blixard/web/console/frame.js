import { useRef } from "preact/hooks";
import { IconButton } from "../components/buttons.js";
import { State } from "../components/status.js";
import { html } from "../lib/html.js";

/** @import { Status } from "./connection.js" */

const embedded = window.parent !== window;

/** @param {Status} status */
export function describeStatus(status) {
  /** @type {Record<Status["phase"], {tone: Tone, label: string}>} */
  const descriptions = {
    connecting: { tone: "info", label: "Connecting" },
    connected: { tone: "ok", label: "Connected" },
    waiting: { tone: "neutral", label: status.phase === "waiting" ? status.text : "" },
    ended: { tone: "danger", label: "Disconnected" },
  };
  return descriptions[status.phase];
}

/**
 * The toolbar and the area that both consoles have.
 * @param {object} props
 * @param {string} props.title
 * @param {{tone: Tone, label: string}} props.state
 * @param {Children} [props.actions]
 * @param {Children} [props.notice]
 * @param {() => void} [props.onPopOut] Called before the console opens in a window of its own.
 * @param {Children} props.children
 */
export function Frame({ title, state, actions, notice, onPopOut, children }) {
  const toolbar = useRef(/** @type {HTMLElement | null} */ (null));
  /**
   * The guest gets every other key, including Tab, so keyboard users need this way out. The CLI uses the same key.
   * @param {KeyboardEvent} event
   */
  const leaveOnEscapeKey = (event) => {
    if (!event.ctrlKey || (event.key !== "]" && event.code !== "BracketRight")) return;
    event.preventDefault();
    event.stopPropagation();
    // The real key is released in the toolbar, so the guest would go on seeing Ctrl as held.
    for (const code of ["ControlLeft", "ControlRight"]) {
      event.target?.dispatchEvent(new KeyboardEvent("keyup", { key: "Control", code, bubbles: true }));
    }
    /** @type {HTMLElement | null | undefined} */ (toolbar.current?.querySelector("button:enabled"))?.focus();
  };
  const popOut = () => {
    onPopOut?.();
    // A window that is opened this way inherits a copy of the session storage, which holds the token.
    window.open(location.href, "_blank", "popup,width=1060,height=760");
  };
  const toggleFullScreen = () =>
    document.fullscreenElement ? document.exitFullscreen() : document.documentElement.requestFullscreen();
  return html`
    <${embedded ? "section" : "main"} class="console" aria-label=${title}>
      <div class="console-toolbar" ref=${toolbar}>
        ${!embedded && html`<h1>${title}</h1>`}
        <span role="status" class="grow"><${State} value="" ...${state} /></span>
        <span class="muted small wide-only"><kbd>Ctrl</kbd> <kbd>]</kbd> releases the keyboard</span>
        ${actions}
        ${document.fullscreenEnabled && html`<${IconButton} small icon="fullscreen" label="Full screen" onClick=${toggleFullScreen} />`}
        ${embedded && html`<${IconButton} small icon="external" label="Open in a new window" onClick=${popOut} />`}
      </div>
      ${notice && html`<div class="console-notice">${notice}</div>`}
      <div class="console-area" onKeyDownCapture=${leaveOnEscapeKey}>${children}</div>
    <//>
  `;
}
