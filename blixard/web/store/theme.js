import { Observable, useObservable } from "../lib/observable.js";

/** @typedef {"system" | "light" | "dark"} ThemeChoice */

/** app/initial-theme.js reads the same key before the first paint. */
const STORAGE_KEY = "blixard.theme";
const systemIsDark = matchMedia("(prefers-color-scheme: dark)");

export const themeChoice = new Observable(/** @type {ThemeChoice} */ ("system"));
const theme = new Observable(/** @type {"light" | "dark"} */ ("light"));

function apply() {
  const stored = localStorage.getItem(STORAGE_KEY);
  const choice = stored === "light" || stored === "dark" ? stored : "system";
  const effective = choice === "system" ? (systemIsDark.matches ? "dark" : "light") : choice;
  document.documentElement.dataset.theme = effective;
  themeChoice.set(choice);
  theme.set(effective);
}

apply();
systemIsDark.addEventListener("change", apply);
addEventListener("storage", apply);

/** @param {ThemeChoice} choice */
export function chooseTheme(choice) {
  localStorage.setItem(STORAGE_KEY, choice);
  apply();
}

/** Returns the theme in effect, for code that draws on a canvas. */
export function useTheme() {
  return useObservable(theme);
}
