// All that rewords the sentences of servers.

/** Rewords the start of a server's sentence. Findings on collectives keep their ranks. @param {string} unit */
export const inUnits = (unit, text = "") => text
  .replace(/^(every|all|(?:it waits for room for )?\d+ of \d+) rank/, "$1 " + unit)
  .replace(/(?<=^|in a row; the last time, )rank(?= \d+ on \S+(:| (exited|ended|was ended|could not|has made no|has reported no)))/, unit);

/** The verdict on a stall ends with the code that the rank was in, which gets a line of its own. */
export const causeLines = (text = "") => text.split(/\n|; (?=(?:it|rank \d+) was in )/);

export const withoutExpiredRanks = (text = "") => text.replace(/^ranks? [^:]*? expired /, "");
