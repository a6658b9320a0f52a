// Splits the API's messages into lines. Pure.

/** The start of the list in `no_node_error` of blixard/scheduler. */
const REFUSALS = /^(.*?\bno (?:other )?node can take VM \S+:) (.+)$/i;
const NEXT_HOST = /; (?=[\w.-]+: |and \d+ more )/;
const FIELD_AFTER_HOST = /^([\w.-]+: )[a-z][\w.[\]]*: /;

/**
 * Returns the lines of a message. A placement error gets one line per host, without the names of API fields.
 * @param {string} message
 */
export function messageLines(message) {
  return message.split("\n").flatMap((line) => {
    const [, heading, refusals] = REFUSALS.exec(line) ?? [];
    if (!heading) return [line];
    return [heading, ...refusals.split(NEXT_HOST).map((refusal) => refusal.replace(FIELD_AFTER_HOST, "$1"))];
  });
}
