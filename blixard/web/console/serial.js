// The serial console. Output and input use separate calls. The log (ReadVmConsole) has the history, has no gap across
// a restart, and can have any number of readers. The keyboard (OpenVmConsole) belongs to one session at a time.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { useCall } from "../api/hooks.js";
import { Button } from "../components/buttons.js";
import { errorText, Notice } from "../components/feedback.js";
import { html } from "../lib/html.js";
import { loadStyles } from "../lib/styles.js";
import { useTheme } from "../store/theme.js";
import { exchange, stayConnected } from "./connection.js";
import { describeStatus, Frame } from "./frame.js";

await loadStyles(new URL("../vendor/@xterm/xterm/css/xterm.css", import.meta.url));

/** @import { Status } from "./connection.js" */

/** The node sends this much in one item, so the first item is the history. */
const HISTORY_BYTES = 65536;
/** After a reload, the node may not have noticed yet that the previous session of this page has ended. */
const ATTEMPTS_WHILE_IN_USE = 3;

/** @param {string} name */
const token = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

/** @param {{current: HTMLElement | null}} element */
function useTerminal(element) {
  const theme = useTheme();
  const terminal = useMemo(
    () => new Terminal({ fontFamily: token("--font-mono"), fontSize: 13, scrollback: 5000, minimumContrastRatio: 4.5 }),
    [],
  );
  useLayoutEffect(() => {
    const [background, foreground] = [token("--surface"), token("--text")];
    const selectionBackground = token("--border-strong");
    terminal.options.theme = {
      background,
      foreground,
      cursor: foreground,
      cursorAccent: background,
      selectionBackground,
    };
  }, [theme]);
  useLayoutEffect(() => {
    if (!element.current) return;
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.open(element.current);
    fit.fit();
    const observer = new ResizeObserver(() => requestAnimationFrame(() => fit.fit()));
    observer.observe(element.current);
    return () => {
      observer.disconnect();
      terminal.dispose();
    };
  }, []);
  return terminal;
}

/**
 * Writes the VM's log to the terminal.
 * @param {string} name
 * @param {Terminal} terminal
 * @param {{current: boolean}} replaying Set while the terminal processes the history.
 */
function useOutput(name, terminal, replaying) {
  const [status, setStatus] = useState(/** @type {Status} */ ({ phase: "connecting" }));
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    /** @param {() => void} connected */
    const session = (connected) => {
      let isHistory = true;
      /** @param {Uint8Array} data */
      const onData = (data) => {
        if (!isHistory) return terminal.write(data);
        isHistory = false;
        replaying.current = true;
        terminal.reset();
        terminal.write(data, () => {
          replaying.current = false;
        });
      };
      const request = { name, tail_bytes: HISTORY_BYTES, follow: true };
      return exchange("VmService/ReadVmConsole", request, { signal, onOpen: connected, onData });
    };
    stayConnected({ name, signal, needsGuest: false, session, onStatus: setStatus });
    return () => controller.abort();
  }, []);
  return status;
}

/**
 * Sends what is typed to the guest.
 * @param {string} name
 * @param {Terminal} terminal
 * @param {{current: boolean}} replaying
 * @param {{force: boolean} | null} claim Each new object opens a session. Null leaves the keyboard to others.
 */
function useInput(name, terminal, replaying, claim) {
  const [status, setStatus] = useState(/** @type {Status} */ ({ phase: "connecting" }));
  useEffect(() => {
    if (!claim) return;
    const controller = new AbortController();
    const { signal } = controller;
    let { force } = claim;
    let refusals = 0;
    /** @type {(data: Uint8Array) => void} */
    let send = () => {};
    // The history can contain old queries, such as for the cursor position. The answers must not reach the guest.
    const typing = terminal.onData((text) => replaying.current || send(new TextEncoder().encode(text)));
    /** @param {() => void} connected */
    const session = (connected) => {
      const request = { name, force };
      force = false;
      /** @param {typeof send} sendToGuest */
      const onOpen = (sendToGuest) => {
        send = sendToGuest;
        connected();
      };
      return exchange("VmService/OpenVmConsole", request, { signal, onOpen });
    };
    const isCurable = (/** @type {{code: string}} */ { code }) =>
      code === "failed_precondition" && ++refusals < ATTEMPTS_WHILE_IN_USE;
    stayConnected({ name, signal, needsGuest: true, session, isCurable, onStatus: setStatus });
    return () => {
      controller.abort();
      typing.dispose();
    };
  }, [claim]);
  return status;
}

/** @param {{name: string}} props */
export default function Serial({ name }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const replaying = useRef(false);
  const terminal = useTerminal(element);
  const mayType = useCall("VmService/ListAllowedActions", { name }).data?.allowed.includes("VmService/OpenVmConsole");
  const [claim, setClaim] = useState(/** @type {{force: boolean} | null} */ ({ force: false }));
  const output = useOutput(name, terminal, replaying);
  const input = useInput(name, terminal, replaying, mayType ? claim : null);

  const readOnly = mayType === false || !claim || input.phase === "ended";
  const typing = !readOnly && input.phase === "connected";
  useLayoutEffect(() => {
    terminal.options.disableStdin = !typing;
    // In a page, the focus is left alone, so that a keyboard user can still move through the tabs.
    if (typing && (window.parent === window || claim?.force)) terminal.focus();
  }, [typing]);

  const takeOver = html`<${Button} small onClick=${() => setClaim({ force: true })}>Take over<//>`;
  const notice = () => {
    if (output.phase === "ended") return html`<${Notice} tone="danger">${errorText(output.error)}<//>`;
    if (!claim)
      return html`<${Notice} tone="neutral" actions=${takeOver}>The keyboard has moved to the other window.<//>`;
    if (input.phase !== "ended") return null;
    const inUse = input.error.code === "failed_precondition";
    const text = inUse ? input.error.message.split(": end that session")[0] : errorText(input.error);
    return html`<${Notice} tone="warn" actions=${takeOver}>${text}. Only one session can type at a time.<//>`;
  };
  const working = output.phase === "connected";
  const state =
    working && readOnly ? { tone: "neutral", label: "Read-only" } : describeStatus(working ? input : output);
  return html`
    <${Frame} title="Serial console of ${name}" state=${state} notice=${notice()} onPopOut=${() => setClaim(null)}>
      <div class="console-terminal" ref=${element} />
    <//>
  `;
}
