// Turns text into the key presses that type it on a US keyboard. VNC has no other way to paste without a guest driver.

/** @typedef {{keysym: number, shift: boolean}} Keystroke */

export const SHIFT_KEYSYM = 0xffe1;

/** @type {Record<string, number>} */
const CONTROL_KEYSYMS = { "\n": 0xff0d, "\t": 0xff09 };
const SHIFTED = /[A-Z~!@#$%^&*()_+{}|:"<>?]/;

/**
 * Returns the characters of a text that have no key, each once.
 * @param {string} text
 */
export function untypable(text) {
  return [...new Set(text.match(/[^ -~\n\t]/gu))];
}

/**
 * @param {string} text Must have no untypable characters.
 * @returns {Keystroke[]}
 */
export function keystrokes(text) {
  // The keysym of a printable ASCII character is its code.
  return [...text].map((char) => ({ keysym: CONTROL_KEYSYMS[char] ?? char.charCodeAt(0), shift: SHIFTED.test(char) }));
}
