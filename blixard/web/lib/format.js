// Formats values for display. Sizes use binary units, as the command line does.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const INTEGERS = new Intl.NumberFormat("en-US");
const ACRONYMS = /\b(vm|ha|bmc|cpu|tpm|uefi|bios|vnc|id)(s?)\b/gi;

/** @param {number} value */
export function number(value) {
  return INTEGERS.format(value);
}

/**
 * Formats a quantity, such as "1 VM" or "1,200 VMs".
 * @param {number} value
 * @param {string} singular
 */
export function count(value, singular, plural = `${singular}s`) {
  return `${number(value)} ${value === 1 ? singular : plural}`;
}

/** @param {number} value */
export function bytes(value) {
  let scaled = value;
  let unit = 0;
  while (scaled >= 1023.5 && unit < UNITS.length - 1) {
    scaled /= 1024;
    unit += 1;
  }
  return `${Number(scaled.toFixed(unit > 0 && scaled < 100 ? 1 : 0))} ${UNITS[unit]}`;
}

/** @param {number} mebibytes */
export function mib(mebibytes) {
  return bytes(mebibytes * 2 ** 20);
}

/** @param {number} bytesPerSecond */
export function rate(bytesPerSecond) {
  return `${bytes(bytesPerSecond)}/s`;
}

/** @param {number} fraction 1 is 100% */
export function percent(fraction) {
  return `${Math.round(fraction * 100)}%`;
}

/**
 * Formats a duration with its two largest units, such as "3 min 20 s".
 * @param {number} seconds
 */
export function duration(seconds) {
  if (seconds > 0 && seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  const whole = Math.max(0, Math.round(seconds));
  /** @type {[number, string][]} */
  const parts = [
    [Math.floor(whole / 86400), "d"],
    [Math.floor(whole / 3600) % 24, "h"],
    [Math.floor(whole / 60) % 60, "min"],
    [whole % 60, "s"],
  ];
  const first = parts.findIndex(([amount]) => amount > 0);
  if (first < 0) return "0 s";
  const shown = parts.slice(first, first + 2).filter(([amount]) => amount > 0);
  return shown.map(([amount, unit]) => `${amount} ${unit}`).join(" ");
}

/**
 * Formats a time relative to now, such as "5 min ago" or "in 2 h".
 * @param {number} ms since the epoch
 */
export function ago(ms, now = Date.now()) {
  const seconds = Math.abs(now - ms) / 1000;
  if (seconds < 10) return "just now";
  const largestUnit = duration(seconds).split(" ").slice(0, 2).join(" ");
  return ms <= now ? `${largestUnit} ago` : `in ${largestUnit}`;
}

/**
 * Formats a time in the browser's time zone, such as "2026-12-27 14:05:09".
 * @param {number} ms since the epoch
 */
export function dateTime(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, 19).replace("T", " ");
}

/**
 * Turns an identifier into words: "shut_down" becomes "Shut down", and "StartVm" becomes "Start VM".
 * @param {string} identifier
 */
export function words(identifier) {
  const spaced = identifier.replace(/([a-z])([A-Z])/g, "$1 $2").replaceAll("_", " ");
  return capitalize(spaced.toLowerCase().replace(ACRONYMS, (_, acronym, plural) => acronym.toUpperCase() + plural));
}

/** @param {string} text */
export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Compares names in natural order, so that "web2" precedes "web10". */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;
