// Recognizes messages whose wording Docker has fixed. No other file may match on the text of a message.

/** Reports whether an update was rejected because the object has changed since it was read. */
export const isVersionConflict = (message: string) => message.includes("out of sequence");

/** Distinguishes a missing image from denied access. Docker's API responds to both with status 404. */
export const isMissingImage = (message: string) => message.startsWith("manifest for ");

export const withoutExitCode = (taskError = "") => taskError.replace(/^task: non-zero exit \(\d+\)(: )?/, "");
