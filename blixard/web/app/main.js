import { render } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { closeDialogs, DialogHost, Modal } from "../components/dialog.js";
import { ToastHost } from "../components/toast.js";
import { html } from "../lib/html.js";
import { useObservable } from "../lib/observable.js";
import { SignInPage, StartingPage } from "../screens/sign-in/sign-in-page.js";
import { useChanges } from "../store/cluster.js";
import { session, userKey } from "../store/session.js";
import { address, useAddress } from "./router.js";
import { findRoute } from "./routes.js";
import { loadScreen, Screen } from "./screen.js";
import { Shell } from "./shell/shell.js";
import { refreshIdentity, startSession } from "./sign-in.js";

function SignedIn() {
  const { path, query } = useAddress();
  const { route, params } = findRoute(path);
  const policyChanges = useChanges("policies");
  useEffect(() => {
    if (policyChanges) refreshIdentity();
  }, [policyChanges]);

  // The tabs of one resource share a screen and its state. Another resource gets a new screen.
  const key = JSON.stringify([route?.path, { ...params, tab: undefined }]);
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const shownKey = useRef(key);
  useEffect(() => {
    if (shownKey.current === key) return;
    shownKey.current = key;
    main.current?.scrollTo(0, 0);
    main.current?.focus();
  }, [key]);

  const content = html`
    <main id="main" class=${route?.bare ? "bare-main" : "shell-main"} tabindex="-1" ref=${main}>
      <${Screen} key=${key} route=${route} params=${params} query=${query} />
    </main>
  `;
  return html`
    ${route?.bare ? content : html`<${Shell} section=${route?.section}>${content}<//>`}
    <${DialogHost} />
    <${ToastHost} />
  `;
}

function App() {
  const { status, identity, notice } = useObservable(session);
  const isSignedIn = status === "signed-in";
  const signIn = html`<${status === "starting" ? StartingPage : SignInPage} notice=${notice} draftOwner=${identity?.name} />`;
  if (!identity) return signIn;
  // A hidden screen may have a modal dialog, and only another modal dialog can then receive input.
  return html`
    <div key=${userKey(identity)} class="session" hidden=${!isSignedIn}><${SignedIn} identity=${identity} /></div>
    ${!isSignedIn && html`<${Modal} class="full-window" aria-label="Sign in" onClose=${() => {}}>${signIn}<//>`}
  `;
}

let shownPath = address.value.path;
address.subscribe(() => {
  if (address.value.path !== shownPath) closeDialogs();
  shownPath = address.value.path;
});

startSession();
// The first screen loads while the session starts. If that fails, Screen tries again and shows the error.
const { route: firstRoute } = findRoute(address.value.path);
if (firstRoute) loadScreen(firstRoute).catch(() => {});
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
