import { h } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { classes, html } from "../lib/html.js";
import { Observable, useObservable } from "../lib/observable.js";
import { IconButton } from "./buttons.js";

/** @import { ComponentType, VNode } from "preact" */
/** @import { useLeaveGuard } from "../lib/leave-guard.js" */

const dialogs = new Observable(/** @type {VNode[]} */ ([]));
let lastKey = 0;

/**
 * Shows a dialog component. The component receives `onClose` in addition to the given properties.
 * @template {{onClose: () => void}} Props
 * @param {(props: Props) => unknown} component
 * @param {Omit<Props, "onClose">} [props]
 */
export function openDialog(component, props) {
  const onClose = () => dialogs.set(dialogs.value.filter((open) => open !== dialog));
  const dialog = /** @type {VNode} */ (
    h(/** @type {ComponentType} */ (component), { ...props, ...{ onClose }, key: ++lastKey })
  );
  dialogs.set([...dialogs.value, dialog]);
}

export function closeDialogs() {
  dialogs.set([]);
}

/** Draws the open dialogs. */
export function DialogHost() {
  return useObservable(dialogs);
}

/**
 * A native modal dialog without content of its own. The browser traps the focus in it, and restores the focus later.
 * @param {{onClose: () => void, closeOnBackdrop?: boolean, children?: Children} & Record<string, unknown>} props
 */
export function Modal({ onClose, closeOnBackdrop, children, ...attributes }) {
  const ref = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    const firstField = dialog?.querySelector(".dialog-body :is(.input, input:checked, input[type=file]):enabled");
    if (firstField instanceof HTMLElement) firstField.focus();
    return () => dialog?.close();
  }, []);
  /** @param {Event} event */
  const onCancel = (event) => {
    // A file input also sends "cancel", when its file chooser is dismissed.
    if (event.target !== ref.current) return;
    event.preventDefault();
    onClose();
  };
  const onClick = (/** @type {Event} */ event) => closeOnBackdrop && event.target === ref.current && onClose();
  // Browsers close a dialog at the second Esc, even if the page has prevented that.
  const reopen = () => ref.current?.isConnected && ref.current.showModal();
  return html`<dialog ref=${ref} onCancel=${onCancel} onClose=${reopen} onClick=${onClick} ...${attributes}>${children}</dialog>`;
}

/**
 * With a `guard`, Esc and the close button ask before anything is lost.
 * @param {{title: string, guard?: ReturnType<typeof useLeaveGuard>, onClose: () => void, onSubmit?: () => void, footer?: Children, size?: "wide", children?: Children} & Record<string, unknown>} props
 */
export function Dialog({ title, guard, onClose, onSubmit, footer, size, children, ...attributes }) {
  const titleId = useId();
  const close = () => (!guard || guard.confirmClose()) && onClose();
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    onSubmit?.();
  };
  return html`
    <${Modal} class=${classes("dialog", size)} aria-labelledby=${titleId} onClose=${close} ...${attributes}>
      <form onSubmit=${submit} onInput=${guard?.onInput}>
        <div class="dialog-header">
          <h2 id=${titleId}>${title}</h2>
          <${IconButton} icon="close" label="Close dialog" onClick=${close} />
        </div>
        <div class="dialog-body stack">${children}</div>
        ${footer && html`<div class="dialog-footer">${footer}</div>`}
      </form>
    <//>
  `;
}
