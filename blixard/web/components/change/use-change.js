import { useEffect, useRef, useState } from "preact/hooks";
import { asApiError, isAbort } from "../../api/errors.js";
import { reloadAll } from "../../api/hooks.js";
import { newRequestId } from "../../api/request-id.js";
import { Edit, EditConflict, senderFor } from "../../api/revisions.js";
import { token } from "../../api/token.js";
import { href } from "../../app/router.js";
import { holdTab } from "../../lib/leave-guard.js";
import { useObservable } from "../../lib/observable.js";
import { sleep } from "../../lib/timing.js";
import { errorText } from "../feedback.js";
import { toast } from "../toast.js";
import { awaitVmUpdate } from "./vm-update.js";

/** @import { ApiError } from "../../api/errors.js" */
/** @import { Revision } from "../../api/revisions.js" */

/** @typedef {{method: Method, request: object, context?: Record<string, unknown>}} ApiCall */
/** @typedef {{value?: number, max?: number, text?: string}} ProgressReport */
// The type of a reply depends on the method that a dialog names in its markup, where the compiler cannot see it.
/** @typedef {any} AnyReply */

/**
 * @typedef {object} ChangeOptions
 * @property {string} kind a stable name such as "vm.stop". A test runs the Ansible task of each kind
 * @property {Method} method
 * @property {object | null} request null while the form is incomplete
 * @property {Revision} [base] the resource that the form edits. Only the first value is used
 * @property {string} [uuid] the existing VM or volume. The change fails if another one has taken its name
 * @property {boolean | ApiCall | null} [dryRun] true previews the request itself; otherwise the call that previews it
 * @property {(reply: AnyReply) => Children} [plan] shows the reply of the dry run, instead of `Plan`
 * @property {(reply: AnyReply) => string[]} [warnings] derives warnings from a reply that has no such field
 * @property {Children} [summary] says what will happen. It is shown above the plan
 * @property {Record<string, unknown>} [context] facts for the Ansible task and command that the request lacks
 * @property {(tools: {send: Edit["send"], signal: AbortSignal, requestId: string, report: (progress: ProgressReport) => void}) => Promise<AnyReply>} [run]
 *   makes the change, if a plain call is not enough. `signal` is aborted when the form closes
 * @property {boolean} [cancellable] aborting `run` cancels the work. Any other change continues without its form
 * @property {string | ((reply: AnyReply) => string)} [success] the text of the toast
 * @property {(reply: AnyReply) => void} [onDone] is not called if the form has been closed
 * @property {(reply: AnyReply) => void} [showResult] shows what the user must see, even if the form has been closed
 */

export const TYPING_PAUSE_MS = 300;
export const WORK_CONTINUES = "The change continues if you close this form.";

/**
 * Returns the call that previews a change. It always has `dry_run`, so a preview can never change anything: a method
 * without dry runs rejects the unknown field.
 * @param {Pick<ChangeOptions, "method" | "request" | "dryRun">} options
 * @returns {ApiCall | null}
 */
export function dryRunCall({ method, request, dryRun }) {
  if (!request || !dryRun) return null;
  const preview = dryRun === true ? { method, request } : dryRun;
  return { method: preview.method, request: { ...preview.request, dry_run: true } };
}

/**
 * Repeats a dry run whenever its request changes. The previous reply stays visible in the meantime.
 * @param {ApiCall | null} preview
 * @param {Edit["send"]} send
 */
function useDryRun(preview, send) {
  const [attempt, setAttempt] = useState(0);
  const [result, setResult] = useState(/** @type {{key?: string, reply?: AnyReply, error?: ApiError}} */ ({}));
  // A form that has outlasted its session is planned again after the next sign-in.
  const isSignedIn = Boolean(useObservable(token));
  const key = preview ? JSON.stringify([preview, attempt, isSignedIn]) : undefined;
  const first = useRef(true);

  useEffect(() => {
    const delay = first.current ? 0 : TYPING_PAUSE_MS;
    first.current = false;
    if (!preview || !isSignedIn) return;
    const controller = new AbortController();
    const { signal } = controller;
    sleep(delay, signal)
      .then(() => send(preview.method, preview.request, { signal }))
      .then(
        (reply) => signal.aborted || setResult({ key, reply }),
        // During an upgrade, a dry run that is new in this version is refused, although the change itself works.
        (error) => signal.aborted || setResult(error.field === "dry_run" ? { key } : { key, error: asApiError(error) }),
      );
    return () => controller.abort();
  }, [key]);

  const pending = Boolean(preview) && result.key !== key;
  return {
    pending,
    reply: preview ? result.reply : undefined,
    error: preview && !pending ? result.error : undefined,
    retry: () => setAttempt(attempt + 1),
  };
}

/**
 * @param {ChangeOptions} options
 * @param {AnyReply} reply
 * @returns {string[]}
 */
function warningsOf(options, reply) {
  return (reply && (options.warnings?.(reply) ?? reply.warnings)) ?? [];
}

/**
 * Reports a change. A title such as "Draining n2" is soon outdated, so that toast always expires. Warnings that the
 * plan did not show get a separate toast, which stays.
 * @param {ChangeOptions} options
 * @param {AnyReply} reply
 * @param {string[]} planned the warnings of the plan
 */
function announce(options, reply, planned) {
  const { success } = options;
  const operation = reply?.operation?.id;
  const warnings = warningsOf(options, reply);
  const lines = (/** @type {string[]} */ messages) => messages.map((message) => errorText({ message })).join("\n");
  if (success)
    toast({
      title: typeof success === "function" ? success(reply) : success,
      message: lines(warnings.filter((warning) => planned.includes(warning))),
      tone: warnings.length ? "warn" : "ok",
      expires: true,
      link: operation ? { label: "Follow the operation", href: href("operations", operation) } : undefined,
    });
  const message = lines(warnings.filter((warning) => !success || !planned.includes(warning)));
  if (message) toast({ tone: "warn", title: "Warning", message });
}

/**
 * Scrolls to a conflict or a failure, which a long form can push out of view. Every keystroke repeats the dry run, so
 * its conflict is revealed only once.
 * @param {ApiError | undefined} failure
 * @param {ApiError | undefined} dryRunError
 */
function useRevealedError(failure, dryRunError) {
  const conflict = useRef("");
  if (dryRunError instanceof EditConflict) conflict.current = dryRunError.message;
  useEffect(() => {
    if (!failure && !(dryRunError instanceof EditConflict)) return;
    const find = (/** @type {string} */ selector) => document.querySelector(`form:has([data-confirm]) ${selector}`);
    const notice = find("[aria-label=Conflict]") ?? find(".field-error") ?? find(".notice.tone-danger");
    notice?.scrollIntoView({ block: notice.matches(".field-error") ? "center" : "start" });
  }, [failure, conflict.current]);
}

/**
 * The state of one change: its dry run, its submission and its error. Show it with `ChangePreview`.
 * @param {ChangeOptions} options
 */
export function useChange(options) {
  const { method, request, run, onDone } = options;
  const [edit] = useState(() => options.base && new Edit(options.base));
  const send = senderFor(edit, options.uuid);
  const dryRun = useDryRun(dryRunCall(options), send);
  const key = JSON.stringify([method, request]);
  const [busy, setBusy] = useState(false);
  const [progress, setProgress] = useState(/** @type {ProgressReport | null} */ (null));
  const [failure, setFailure] = useState(
    /** @type {{key: string, requestId: string, error: ApiError} | null} */ (null),
  );
  const running = useRef(/** @type {AbortController | null} */ (null));
  useEffect(
    () => () => {
      if (running.current && !options.cancellable) toast({ tone: "info", title: "The change continues" });
      running.current?.abort();
    },
    [],
  );

  const warnings = warningsOf(options, dryRun.reply);
  const failed = failure?.key === key ? failure : null;
  useRevealedError(failed?.error, dryRun.error);
  const ready = Boolean(request) && !busy && !dryRun.pending && !dryRun.error;

  const submit = async () => {
    if (!ready || !request || running.current) return;
    // After a transient error the change may have been applied. Reusing the ID makes the second attempt safe.
    const requestId = failed?.error.transient ? failed.requestId : newRequestId();
    running.current = new AbortController();
    const { signal } = running.current;
    setBusy(true);
    setFailure(null);
    const bearer = token.value;
    const releaseTab = holdTab();
    let reply;
    let hostError;
    try {
      reply = await (run
        ? run({ send, signal, requestId, report: setProgress })
        : send(method, request, { requestId }));
      if (method === "VmService/ApplyVm" && !run) ({ reply, hostError } = await awaitVmUpdate(request, reply));
    } catch (thrown) {
      const error = asApiError(thrown);
      // The work goes on after its form has been closed, and its failure must not go unnoticed.
      if (!signal.aborted) setFailure({ key, requestId, error });
      else if (!isAbort(thrown)) toast({ tone: "danger", title: "The change failed", message: error.message });
      return;
    } finally {
      releaseTab();
      running.current = null;
      setBusy(false);
      setProgress(null);
    }
    // The form closes in both cases, because its input is saved. The form for editing the VM offers another attempt.
    if (hostError) toast({ tone: "danger", title: "The change is saved, but was not applied", message: hostError });
    announce(hostError ? { ...options, success: undefined } : options, reply, warnings);
    if (!signal.aborted) onDone?.(reply);
    // Another user may have signed in since the form was closed.
    if (!signal.aborted || token.value === bearer) options.showResult?.(reply);
    reloadAll();
  };

  /** @param {EditConflict} conflict */
  const acknowledge = (conflict) => {
    edit?.acknowledge(conflict);
    setFailure(null);
    dryRun.retry();
  };

  return {
    options,
    acknowledge,
    warnings,
    dryRun,
    submit,
    ready,
    busy,
    progress,
    failure: failed?.error,
    error: failed?.error ?? dryRun.error,
  };
}

/** @typedef {ReturnType<typeof useChange>} Change */
