// The graphical screen, drawn by noVNC.

import RFB from "@novnc/novnc";
import { useEffect, useRef, useState } from "preact/hooks";
import { Button } from "../components/buttons.js";
import { Dialog } from "../components/dialog.js";
import { Empty, errorText, Loading } from "../components/feedback.js";
import { TextArea } from "../components/fields.js";
import { html } from "../lib/html.js";
import { sleep } from "../lib/timing.js";
import { exchange, stayConnected } from "./connection.js";
import { describeStatus, Frame } from "./frame.js";
import { keystrokes, SHIFT_KEYSYM, untypable } from "./keys.js";

/** @import { Status } from "./connection.js" */

/** The emulated keyboard has a small buffer, and drops the keys that the guest does not read in time. */
const KEY_INTERVAL_MS = 25;

/** What noVNC expects of a WebSocket. The API carries the VNC protocol as base64 in JSON, which noVNC cannot read. */
class Channel {
  binaryType = "arraybuffer";
  protocol = "";
  /** @type {number} */
  readyState = WebSocket.OPEN;
  onopen = null;
  onerror = null;
  /** @type {(event: {data: ArrayBuffer}) => void} */
  onmessage = () => {};
  /** @type {(event: object) => void} */
  onclose = () => {};

  /**
   * @param {(data: Uint8Array) => void} send
   * @param {() => void} close
   */
  constructor(send, close) {
    this.send = send;
    this.close = close;
  }
}

/**
 * Shows the display in an element until the call ends.
 * @param {string} name
 * @param {HTMLElement} element
 * @param {AbortSignal} signal
 * @param {(rfb: RFB) => void} onConnect
 */
async function showDisplay(name, element, signal, onConnect) {
  /** @type {Channel | undefined} */
  let channel;
  let attached = false;
  /** @param {Uint8Array<ArrayBuffer>} data */
  const onData = (data) => {
    if (!channel) return;
    // The server speaks first. Before that, the call can still be refused, which is no failure of the VNC protocol.
    if (!attached) {
      attached = true;
      const rfb = Object.assign(new RFB(element, channel), { scaleViewport: true, background: "transparent" });
      rfb.addEventListener("connect", () => onConnect(rfb));
    }
    channel.onmessage({ data: data.buffer });
  };
  /** @type {(send: Channel["send"], close: Channel["close"]) => void} */
  const onOpen = (send, close) => {
    channel = new Channel(send, close);
  };
  try {
    await exchange("VmService/OpenVmDisplay", { name }, { signal, onOpen, onData });
  } finally {
    if (channel) channel.readyState = WebSocket.CLOSED;
    channel?.onclose({});
  }
}

/**
 * @param {RFB} rfb
 * @param {string} text
 * @param {AbortSignal} signal
 */
async function typeText(rfb, text, signal) {
  for (const { keysym, shift } of keystrokes(text)) {
    if (shift) rfb.sendKey(SHIFT_KEYSYM, null, true);
    rfb.sendKey(keysym, null);
    if (shift) rfb.sendKey(SHIFT_KEYSYM, null, false);
    await sleep(KEY_INTERVAL_MS, signal);
  }
}

/** @param {{rfb: RFB, onClose: () => void}} props */
function PasteDialog({ rfb, onClose }) {
  const [text, setText] = useState("");
  const [typing, setTyping] = useState(false);
  useEffect(() => {
    if (!typing) return;
    const controller = new AbortController();
    typeText(rfb, text, controller.signal).then(onClose, () => {});
    return () => controller.abort();
  }, [typing]);
  const missing = untypable(text);
  const footer = html`
    <${Button} onClick=${onClose}>Cancel<//>
    <${Button} type="submit" kind="primary" busy=${typing} disabled=${!text || missing.length > 0}>Type<//>
  `;
  return html`
    <${Dialog} title="Paste as keys" footer=${footer} onClose=${onClose} onSubmit=${() => setTyping(true)}>
      <${TextArea}
        label="Text"
        mono
        disabled=${typing}
        hint="The text is typed key by key, for a guest with a US keyboard layout. A line break presses Enter."
        error=${missing.length > 0 && `A US keyboard has no key for: ${missing.join(" ")}`}
        value=${text}
        onChange=${setText}
      />
    <//>
  `;
}

/** @param {{name: string}} props */
export default function Screen({ name }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [status, setStatus] = useState(/** @type {Status} */ ({ phase: "connecting" }));
  const [newestRfb, setRfb] = useState(/** @type {RFB | null} */ (null));
  const [attempt, setAttempt] = useState(0);
  const [pasting, setPasting] = useState(false);
  const rfb = status.phase === "connected" ? newestRfb : null;

  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const target = /** @type {HTMLElement} */ (element.current);
    /** @param {() => void} connected */
    const session = (connected) =>
      showDisplay(name, target, signal, (opened) => {
        const canvas = target.querySelector("canvas");
        canvas?.setAttribute("role", "application");
        canvas?.setAttribute("aria-label", `Screen of ${name}`);
        canvas?.setAttribute("tabindex", "0");
        if (window.parent === window) opened.focus();
        setRfb(opened);
        connected();
      });
    // A migration ends the call with a conflict, because a VNC session cannot continue in another QEMU process.
    const isCurable = (/** @type {{code: string}} */ { code }) => code === "conflict";
    stayConnected({ name, signal, needsGuest: true, session, isCurable, onStatus: setStatus });
    return () => controller.abort();
  }, [attempt]);
  useEffect(() => setPasting(false), [rfb]);

  const sendCtrlAltDel = () => {
    rfb?.sendCtrlAltDel();
    rfb?.focus();
  };
  const actions = html`
    <${Button} small icon="paste" disabled=${!rfb} onClick=${() => setPasting(true)}>Paste<//>
    <${Button} small icon="keyboard" disabled=${!rfb} onClick=${sendCtrlAltDel}>Ctrl-Alt-Del<//>
  `;
  const retry = html`<${Button} icon="restart" onClick=${() => setAttempt(attempt + 1)}>Try again<//>`;
  return html`
    <${Frame} title="Screen of ${name}" state=${describeStatus(status)} actions=${actions}>
      <div class="console-screen" ref=${element} />
      ${
        !rfb &&
        html`
          <div class="console-cover">
            ${status.phase === "connecting" && html`<${Loading} label="Connecting…" />`}
            ${status.phase === "waiting" && html`<${Empty} icon="screen" title=${status.text}>The screen appears when the guest runs.<//>`}
            ${status.phase === "ended" && html`<${Empty} icon="screen" title="The screen is not available" action=${retry}>${errorText(status.error)}<//>`}
          </div>
        `
      }
    <//>
    ${pasting && rfb && html`<${PasteDialog} rfb=${rfb} onClose=${() => setPasting(false)} />`}
  `;
}
