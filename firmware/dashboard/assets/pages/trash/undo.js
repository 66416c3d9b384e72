// Tells the user how to get back the data that an action has put in the trash.

const RESTORE_COMMAND = /run `bramble trash restore (\w+)`/;

/** The end of a message; empty without an entry. @type {(entry?: ?string) => string} */
export const undoAdvice = (entry) => (entry ? ` To undo this, restore entry ${entry} under Storage, Trash.` : '');

/** The entry that a request has created. @type {(response: Response) => ?string} */
export const entryOf = (response) => response.headers.get('bramble-trash-entry');

/** The entry that a message of an operation names. @type {(line: string) => string | undefined} */
export const entryNamedIn = (line) => line.match(RESTORE_COMMAND)?.[1];

/** Replaces the command in a message of an operation. @type {(line: string) => string} */
export const withoutCommand = (line) => line.replace(RESTORE_COMMAND, 'restore entry $1 on the Trash page');
